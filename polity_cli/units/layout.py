"""Says which files a tie needs on this machine, and how they differ from those that it has."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from glob import glob

from polity_cli.errors import Unfit
from polity_cli.run.job import Bounds
from polity_cli.system import locks, systemd
from polity_cli.system.unit_files import Changes, read
from polity_cli.units import inspection
from polity_cli.units.definition import Fence
from polity_cli.units.tie import LASTING_FOLDER, OWNER_FILE, Line, Tie, drop_in_of

_LOCK = "/run/polity-service.lock"


@contextmanager
def changing(timeout_s: float = 120) -> Iterator[None]:
    """Keep other processes from changing the files of this machine's ties. Raises Unfit."""
    try:
        lock = locks.acquire(_LOCK, timeout_s)
    except OSError as error:
        raise Unfit(f"cannot lock {_LOCK}: {error.strerror}", hint="check that /run can be written") from None
    if lock is None:
        raise Unfit(
            "another `polity service add` or `remove` is at work on this machine",
            hint="wait for its end, and run this command again",
        )
    try:
        yield
    finally:
        locks.release(lock)


def wanted_files(tie: Tie, command: Sequence[str]) -> dict[str, str]:
    """Return the text of each file by its path, for a supervisor with this command. Raises Unfit."""
    line = Line.of(command)
    definition = line.definition(default_role=tie.stem)
    bounds = Bounds.of_lease(int(line.values("lease")[-1]))
    traits = {unit: inspection.traits_of(state) for unit, state in inspection.find(line.units).items()}
    return tie.files(definition, traits, command, kill_grace_s=bounds.kill_grace_s, folder=drop_in_folder())


def drop_in_folder() -> str:
    """Raises Unfit."""
    is_writable = os.path.isdir("/usr/local") and not os.statvfs("/usr/local").f_flag & os.ST_RDONLY
    return systemd.unit_folder(LASTING_FOLDER) if is_writable else systemd.FOLDER


def plan(tie: Tie, wanted: Mapping[str, str]) -> Changes:
    """What differs between this machine's files of the tie and the `wanted` ones."""
    drop_ins = (path for folder in (systemd.FOLDER, LASTING_FOLDER) for path in glob(drop_in_of("*", folder)))
    own = [*sorted(path for path in drop_ins if tie.condition in read(path)), tie.supervisor_file]
    if all(other == tie or other.definition().fence != Fence.WATCHDOG for other in Tie.all()):
        own.append(OWNER_FILE)
    return Changes(
        {path: text for path, text in wanted.items() if read(path) != text},
        [path for path in own if os.path.exists(path) and path not in wanted],
    )
