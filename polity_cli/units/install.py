"""Writes and removes the files of a tie, in an order that is safe at every step."""

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from glob import glob
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units import watchdog
from polity_cli.units.custody import BLOCKED_S
from polity_cli.units.definition import Definition, Fence
from polity_cli.units.members import Members, is_down
from polity_cli.units.removal import Removal
from polity_cli.units.supervisor import BLOCKED
from polity_cli.units.tie import LASTING_FOLDER, OWNER_FILE, Tie, command_line, drop_in_of, read

_PATIENCE_S = 90.0
"""How long a plain tie may take to stop when no lease limits that: systemd's own default."""


class Changes(NamedTuple):
    """The text of each file to write, by its path, and the files to delete."""

    written: Mapping[str, str]
    deleted: list[str]

    @property
    def paths(self) -> list[str]:
        return [*self.written, *self.deleted]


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


def tie_of_role(role: str) -> Tie | None:
    """The tie that has this role on this machine."""
    return next((tie for tie in Tie.all() if tie.definition().role == role), None)


def blocked_tie(role: str) -> Tie | None:
    """The tie of this role, if its supervisor on this machine cannot end the work. Raises Unfit."""
    tie = tie_of_role(role) if systemd.is_running() else None
    is_blocked = tie and systemd.show([tie.supervisor], ["StatusText"])[0]["StatusText"].startswith(BLOCKED)
    return tie if is_blocked else None


def ties_with(*members: str) -> list[Tie]:
    """The ties of this machine that have any of these units or addresses."""

    def bare(names: Iterable[str]) -> set[str]:
        return {name.partition("/")[0] for name in names}

    known = {tie: tie.definition() for tie in Tie.all()}
    return [tie for tie, it in known.items() if bare(members) & bare((*it.units, *it.addresses))]


def keeps_running(tie: Tie, command: Sequence[str]) -> bool:
    """Whether the tie has these options already, so that new files need no stop."""
    return f"\nExecStart={command_line(command)}\n" in read(tie.supervisor_file)


def add(tie: Tie, definition: Definition, changes: Changes, *, restarts: bool) -> None:
    """Tie the members, and stand by. Raises Unfit."""
    if restarts:
        _stop_supervisor(tie)
    known = tie.definition().units if os.path.exists(tie.supervisor_file) else ()
    apply(changes)
    systemd.systemctl("enable", "--", tie.supervisor)  # also reloads the units
    _stop_owner(changes)
    if not _is_active(tie.supervisor):
        members = Members(tie, definition)
        # A failure from before the tie is no failed stop under a role.
        for name, state in members.look().items():
            if not known and state["ActiveState"] == "failed":
                systemd.systemctl("reset-failed", "--", name)
        _end(members)  # the supervisor reports what is left
    systemd.systemctl("start", "--", tie.supervisor)


def remove(tie: Tie, changes: Changes) -> None:
    """Stop the members, give their role back, and untie them. Raises Unfit."""
    if os.path.exists(tie.supervisor_file):
        _stop_supervisor(tie)
        systemd.systemctl("disable", "--no-reload", "--", tie.supervisor)
    apply(changes)
    systemd.systemctl("daemon-reload")
    if _is_active(tie.supervisor):  # until the reload, a start of the unit starts it too
        systemd.systemctl("stop", "--", tie.supervisor)
    _stop_owner(changes)


def _stop_owner(changes: Changes) -> None:
    if OWNER_FILE in changes.deleted and _is_active(watchdog.UNIT):
        systemd.systemctl("stop", "--", watchdog.UNIT)


def _stop_supervisor(tie: Tie) -> None:
    """Raises Unfit if a member stays. The supervisor then runs again, because it must renew the work lock."""
    if not os.path.exists(tie.supervisor_file):
        return
    members = Members(tie, tie.definition())
    (own,) = systemd.show([tie.supervisor], ["ActiveState", "StatusText"])
    if own["StatusText"].startswith(BLOCKED) and not is_down(own):
        raise _blocked(own["StatusText"].partition(": ")[2])
    stop = partial(systemd.run, "systemctl", "stop", "--", tie.supervisor, timeout_s=None)
    Stop().wait(_patience_s(members.definition), until=(stopping := run_in_thread("polity stop", stop)))
    if not stopping.done():  # systemd stops the services first, and might wait for ever
        members.look()
        members.kill()
    stopping.result()
    (own,) = systemd.show([tie.supervisor], ["ExecMainStatus", "StatusText"])
    is_blocked = own["ExecMainStatus"] != "0" and own["StatusText"].startswith(BLOCKED)
    if left := own["StatusText"].partition(": ")[2] if is_blocked else _end(members):
        systemd.systemctl("start", "--", tie.supervisor)
        raise _blocked(left)
    watchdog.Watchdog(tie.stem).disarm()  # a supervisor that was killed has left its claim


def _blocked(left: str) -> Unfit:
    return Unfit(
        f"the service's set-up was not changed, because its work may still be on this node: {left}",
        hint="end that work, and run this command again. See also `polity service unblock --help`",
    )


def _patience_s(definition: Definition) -> float:
    return _PATIENCE_S if definition.is_plain else definition.patience_s


def _is_active(unit: str) -> bool:
    return not is_down(systemd.show([unit], ["ActiveState"])[0])


def _end(members: Members) -> str:
    """Stop the members while no supervisor runs. Returns what is left."""
    patience = Deadline(_patience_s(members.definition))
    with closing(Removal(members)) as removal:
        while True:
            with suppress(TimeoutError):
                removal.gone.result(BLOCKED_S)
                return ""
            if removal.is_stuck:
                return removal.left
            if not patience.left_s():
                removal.kill()


def apply(changes: Changes) -> None:
    umask = os.umask(0o022)  # every user may run `systemctl cat`
    try:
        for path, text in changes.written.items():
            os.makedirs(os.path.dirname(path), exist_ok=True)
            files.replace(path, os.fsencode(text), 0o644)
        for path in changes.deleted:
            os.unlink(path)
            if (folder := os.path.dirname(path)).endswith(".d") and not os.listdir(folder):
                os.rmdir(folder)
    except OSError as error:
        raise Unfit(
            f"cannot change {error.filename or 'a file'}: {error.strerror}",
            hint="correct that, and run this command again",
        ) from None
    finally:
        os.umask(umask)
