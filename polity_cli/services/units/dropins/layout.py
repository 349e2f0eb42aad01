"""Determines which systemd files a managed service needs, and how the installed files differ.

Each drop-in is installed twice. systemd can read the copy in /etc from the very start of a boot, when
/usr/local may not be mounted yet. `systemctl revert` deletes that copy, and the one in /usr/local then takes
effect.

A *companion* is a unit that needs the permit along with a resource, such as its socket or file system check.
A service's *stem* is the name after the @ in its supervisor's unit, without .service.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from glob import glob

from polity_cli.errors import Unfit
from polity_cli.services.units.dropins import inspection, unit_texts
from polity_cli.services.units.fences.registry import fence_of, fences_of
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.system import locks, systemd
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import DROP_IN, FileChanges, read

_LOCK = "/run/polity-service.lock"


class FilesBusy(Unfit):
    """Another process is changing the files."""


@contextmanager
def changing(timeout_s: float = 120) -> Iterator[None]:
    """Prevent other processes from changing the files of any managed service. Raises Unfit."""
    try:
        lock = locks.acquire(_LOCK, timeout_s)
    except OSError as error:
        raise Unfit(f"cannot lock {_LOCK}: {error.strerror}", hint="check that /run is writable") from None
    if lock is None:
        raise FilesBusy(
            "another `polity service add` or `remove` is running on this machine",
            hint="wait for it to finish, and run this command again",
        )
    try:
        yield
    finally:
        locks.release(lock)


def wanted_files(
    service: ManagedService, command: Sequence[str], states: Mapping[str, State] | None = None
) -> dict[str, str]:
    """Return the text of each file by its path, for a supervisor with this command. Raises Unfit.

    `states` saves a call of `inspection.look`.
    """
    definition = SupervisorCommand.of(command).definition(default_role=service.stem)
    states = states or inspection.look(definition.units)
    drop_ins: dict[str, str] = {}
    for unit, state in states.items():
        kind = kind_of(unit, state)
        drop_ins[f"{unit}.d/{DROP_IN}"] = unit_texts.resource_drop_in(service, definition, unit, state)
        for companion in kind.companions(state):
            # A listed unit keeps its own drop-in, and a companion of two resources starts with the first.
            drop_ins.setdefault(f"{companion}.d/{DROP_IN}", unit_texts.guard(service, definition, unit))
        drop_ins |= kind.other_drop_ins(service, state)

    texts = {service.supervisor_file: unit_texts.supervisor(service, command, states.values())}
    texts |= fence_of(service, definition).shared_files()
    for folder in _drop_in_folders():
        texts |= {f"{folder}/{name}": text for name, text in drop_ins.items()}
    return {path: unit_texts.HEAD + text for path, text in texts.items()}


def _drop_in_folders() -> list[str]:
    fallback = systemd.FALLBACK_UNIT_FOLDER
    if _is_read_only("/usr/local") or systemd.unit_folder(fallback) != fallback:
        return [systemd.FOLDER]
    return [systemd.FOLDER, fallback]


def _is_read_only(path: str) -> bool:
    try:
        return bool(os.statvfs(path).f_flag & os.ST_RDONLY)
    except OSError:
        return True


def plan(service: ManagedService, wanted: Mapping[str, str]) -> FileChanges:
    """Return the changes that turn the service's installed files into the `wanted` ones."""
    written = {path: text for path, text in wanted.items() if read(path) != text}
    deleted = [path for path in _installed_files(service) if path not in wanted]
    if wanted:  # a copy in /usr/local that cannot be deleted is hidden by the one in /etc
        deleted = [path for path in deleted if not _is_read_only(path)]
    return FileChanges(written, deleted)


def plan_shared_files(service: ManagedService) -> FileChanges:
    """Return the changes that bring the installed units of the fences up to date.

    Unlike `wanted_files`, this needs neither the service's definition nor its resources, which may be broken.
    """
    written = {}
    for fence in fences_of(service).values():
        for path, text in fence.shared_files().items():
            if read(path) not in ("", unit_texts.HEAD + text):
                written[path] = unit_texts.HEAD + text
    return FileChanges(written, [])


def drop_ins_of(service: ManagedService) -> list[str]:
    """Return the paths of the drop-ins that this machine has for the service."""
    paths = []
    for folder in (systemd.FALLBACK_UNIT_FOLDER, systemd.FOLDER):
        drop_ins = sorted(glob(f"{folder}/*.d/zz-polity*.conf"))
        paths += [path for path in drop_ins if service.permit in read(path)]
    return paths


def _installed_files(service: ManagedService) -> list[str]:
    paths = [*drop_ins_of(service), service.supervisor_file]
    used_by_others = {other.definition().fence for other in ManagedService.all() if other != service}
    for name, fence in fences_of(service).items():
        if name not in used_by_others:
            paths += fence.shared_files()
    return [path for path in paths if os.path.exists(path)]
