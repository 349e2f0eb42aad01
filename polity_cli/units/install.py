"""Writes and removes the files of a tie, in an order that is safe at every step."""

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.system.unit_files import Changes, apply, command_line, read
from polity_cli.units import watchdog
from polity_cli.units.custody import BLOCKED_S
from polity_cli.units.definition import Definition
from polity_cli.units.members import Members, is_down
from polity_cli.units.removal import Removal
from polity_cli.units.supervisor import BLOCKED
from polity_cli.units.tie import OWNER_FILE, Tie, tie_of_role

_PATIENCE_S = 90.0
"""How long a plain tie may take to stop when no lease limits that: systemd's own default."""


def blocked_tie(role: str) -> Tie | None:
    """The tie of this role, if its supervisor on this machine cannot end the work. Raises Unfit."""
    tie = tie_of_role(role) if systemd.is_running() else None
    is_blocked = tie and systemd.show([tie.supervisor], ["StatusText"])[0]["StatusText"].startswith(BLOCKED)
    return tie if is_blocked else None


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
