"""Writes and removes the files of a tie, in an order that is safe at every step."""

import os
from contextlib import closing, suppress
from functools import partial

from polity_cli.client.retirement import other_users
from polity_cli.client.session import Session
from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput, Unfit
from polity_cli.run import pins, reasons
from polity_cli.system import needrestart, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import is_down
from polity_cli.system.threads import run_in_thread
from polity_cli.system.unit_files import Changes, apply
from polity_cli.units.definition import Definition
from polity_cli.units.fences.registry import fence_of, fences_of, shared_files
from polity_cli.units.guards import inspection
from polity_cli.units.members.members import Members
from polity_cli.units.members.removal import BLOCKED_S, Removal
from polity_cli.units.setup import reloading
from polity_cli.units.setup.plan import Way
from polity_cli.units.setup.supervisor_state import blocked_error, state_of
from polity_cli.units.supervisor import adoption, control
from polity_cli.units.supervisor.control import Verb
from polity_cli.units.tie import Tie, tie_of_role, ties_with, unit_named


def add(tie: Tie, definition: Definition, changes: Changes, way: Way) -> None:
    """Tie the members, and stand by. Raises Unfit."""
    needrestart.exempt_units()
    is_new = not os.path.exists(tie.supervisor_file)
    if way is Way.ADOPT:
        _start_adopter(tie, definition, changes)
    elif way in (Way.RENEW, Way.START) and not is_new:
        _stop_supervisor(tie, reasons.CHANGED)
    apply(changes)
    systemd.systemctl("enable", "--", tie.supervisor)  # also reloads the units
    if way is Way.RELOAD:
        _reload(tie, definition)
    _stop_unused_fences(tie, changes)
    if not _is_active(tie.supervisor):
        if is_new:
            _forget_failures(tie, definition)
        _end(Members(tie, definition))  # the supervisor reports what is left
    systemd.systemctl("start", "--", tie.supervisor)


def _start_adopter(tie: Tie, definition: Definition, changes: Changes) -> None:
    """Start the supervisor before any drop-in: systemd stops a service that is bound to an inactive unit."""
    own = {path: text for path, text in changes.written.items() if not path.endswith(".conf")}
    undo = Changes({}, [path for path in own if not os.path.exists(path)])
    apply(Changes(own, []))
    systemd.systemctl("daemon-reload")
    try:
        _start_fence(tie, definition)
        fence_of(tie, definition).timeout_s()  # raises Unfit if the fence is unusable
        _forget_failures(tie, definition)
        with adoption.asking(tie):
            systemd.systemctl("start", "--", tie.supervisor)
            if not state_of(tie).is_active:  # this waits until it has read the request
                journal = f"`journalctl -u {shell_word(tie.supervisor)}`"
                raise Unfit(f"{tie.supervisor} does not start", hint=f"{journal} says why")
    except Unfit as error:
        _untie(tie, undo)
        raise Unfit(f"{definition.text} keeps running without a role: {error}", hint=error.hint) from None


def _start_fence(tie: Tie, definition: Definition) -> None:
    for unit in fence_of(tie, definition).shared_units():
        systemd.systemctl("start", "--", unit)


def _forget_failures(tie: Tie, definition: Definition) -> None:
    """Reset failed units, because a failure from before the tie is no failed stop under a role."""
    for name, state in Members(tie, definition).look().items():
        if state["ActiveState"] == "failed":
            systemd.systemctl("reset-failed", "--", name)


def _reload(tie: Tie, definition: Definition) -> None:
    _start_fence(tie, definition)
    if error := reloading.replace(tie):
        raise Unfit(
            f"the new line is written, but not in force: {error}",
            hint="correct that and run this command again, or give the old line",
        )


def find_tie(name: str, *, as_root: bool) -> tuple[Tie, str]:
    """Return the tie of a member or a role, and the name as systemd spells it. The tie may have no files."""
    known = ties_with(name, f"{name}.service")
    tie = known[0] if known else tie_of_role(name)
    if tie is None:
        name = unit_named(name)
    inspection.check_systemd(as_root=as_root)
    if tie is not None:
        return tie, name
    (name,) = inspection.find([name])  # it may be an alias
    known = ties_with(name)
    return known[0] if known else Tie.of(name), name


def remove(tie: Tie, changes: Changes, *, keeps_running: bool = False) -> None:
    """Stop the members or leave them running, give their role back, and untie them. Raises PolityError."""
    if os.path.exists(tie.supervisor_file):
        state_of(tie).check_unpinned()
        if keeps_running:
            _let_go(tie)
        else:
            _stop_supervisor(tie, reasons.REMOVED)
        systemd.systemctl("disable", "--no-reload", "--", tie.supervisor)
    _untie(tie, changes)


def _untie(tie: Tie, changes: Changes) -> None:
    """Delete the files before the supervisor's end, which then takes no member along."""
    apply(changes)
    systemd.systemctl("daemon-reload")
    if _is_active(tie.supervisor):  # it has let go, or a start of a member has started it too
        systemd.systemctl("stop", "--", tie.supervisor)
    _stop_unused_fences(tie, changes)


def check_can_let_go(tie: Tie) -> None:
    """Raise PolityError unless the supervisor can leave its members running."""
    supervisor = state_of(tie)
    supervisor.check_unpinned()
    if not (supervisor.holds or supervisor.has_let_go):
        raise Unfit(
            f"{tie.definition().text} does not run on this node",
            hint="leave out --keep-running here, and give it last, on the node that runs the service",
        )
    if not supervisor.takes_orders:
        raise Unfit(
            f"{tie.supervisor} is of an earlier version, and cannot end without its members",
            hint="when the service may stop, leave out --keep-running",
        )


def check_last_node(session: Session, role: str, deadline: Deadline) -> None:
    """Raise PolityError if another node might start the service once this node gives the role back."""
    users = other_users(session, role, deadline, but=session.node)
    others = {*users.nodes, *pins.contenders(session, role, deadline, confirm=True)} - {session.node}
    if others:
        raise BadInput(
            f"{role} would run twice, because {', '.join(sorted(others))} would take it over",
            hint="remove the service there first, without --keep-running",
        )
    if users.obstacle:
        raise Unfit(f"{role} might run twice: {users.obstacle}", hint="try again when all nodes answer")


def _let_go(tie: Tie) -> None:
    try:
        error = control.order(tie, Verb.LET_GO, Deadline(reloading.LIMIT_S))
    except TimeoutError:
        error = "it does not answer"
    if error or not state_of(tie).has_let_go:
        raise Unfit(
            f"{tie.supervisor} has not let go of its members: {error or 'they have just stopped'}",
            hint="see `polity status`, and run this command again",
        )


def _stop_unused_fences(tie: Tie, changes: Changes) -> None:
    for path in shared_files(tie):
        unit = os.path.basename(path)
        if path in changes.deleted and _is_active(unit):
            systemd.systemctl("stop", "--", unit)


def _stop_supervisor(tie: Tie, cause: str) -> None:
    """Stop it with its members. If one stays, start it again to renew the work lock, and raise Unfit."""
    members = Members(tie, tie.definition())
    state_of(tie).check_unblocked()
    control.note_stop_cause(tie, cause)
    # Members are bound to the supervisor, so the start of one would otherwise cancel this stop.
    words = "systemctl", "stop", "--job-mode=replace-irreversibly", "--", tie.supervisor
    stop = partial(systemd.run, *words, timeout_s=None)
    stopping = run_in_thread("polity stop", stop)
    Stop().wait(members.definition.patience_s, until=stopping)
    if not stopping.done():  # systemd stops the services first, and knows no --stop-timeout
        control.note_stop_cause(tie, f"{cause}; {reasons.WORK_KILLED}")
        members.look()
        members.kill()
    stopping.result()
    if left := state_of(tie).left or _end(members):
        systemd.systemctl("start", "--", tie.supervisor)
        raise blocked_error(left)
    for fence in fences_of(tie).values():  # a supervisor that was killed has left its fence armed
        fence.disarm()


def _is_active(unit: str) -> bool:
    return not is_down(systemd.show([unit], ["ActiveState"])[0])


def _end(members: Members) -> str:
    """Stop the members while no supervisor runs. Returns what is left."""
    patience = Deadline(members.definition.patience_s)
    with closing(Removal(members)) as removal:
        while True:
            with suppress(TimeoutError):
                removal.gone.result(BLOCKED_S)
                return ""
            if removal.is_stuck:
                return removal.left
            if not patience.left_s():
                removal.kill()
