"""Reports problems with pins, missing mounts, local restarts and outdated supervisors."""

from collections.abc import Iterator, Mapping

from polity_cli.core.wire.report import NodeReport, Origin, WorkReport
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import FORGOTTEN_H, Level, Problem, RoleFacts, SeatFacts
from polity_cli.monitoring.view.progress import progress_of_report
from polity_cli.system.shell import shell_line, shell_word


def with_pins(facts: RoleFacts) -> RoleFacts:
    """Return the facts with each pinned node treated as the holder, even if it has lost the role.

    This applies only while that node reports the pinned service or renews its lease.
    """
    return facts._replace(seats=[_as_pinned(facts, seat) for seat in facts.seats])


def _as_pinned(facts: RoleFacts, seat: SeatFacts) -> SeatFacts:
    if seat.pin is None:
        return seat
    node = seat.pin.node
    for report in facts.reported:
        if report.node == node and report.work.is_pinned and report.work.is_running:
            tenure = seat.tenure._replace(holder=node, term=report.work.term)
            return seat._replace(tenure=tenure, gone="", idle=None, left_on=None)
    if seat.tenure.holder == node and not seat.idle:  # it sends no report, but it renews its lease
        return seat
    return seat._replace(left_on=node, idle=None)


def evaluate_supervisors(
    facts: RoleFacts, now_s: float, reports: Mapping[str, NodeReport]
) -> Iterator[Problem]:
    """Yield the problems with the pins of a service, and with its supervisor on each node."""
    for seat in facts.seats:
        yield from _long_pin(facts.role, seat, now_s)
    for node, work, *_ in facts.reported:
        if work.origin == Origin.TIE and work.is_running:
            yield from _without_mount(node, work)
            yield from _down_under_pin(node, work)
            yield from _restarts(node, work)
            yield from _outdated_supervisor(node, work, reports[node])


def _long_pin(role: str, seat: SeatFacts, now_s: float) -> Iterator[Problem]:
    if seat.pin is None:
        return
    pin = seat.pin
    hours = abs(now_s - pin.since) // 3600
    if hours < FORGOTTEN_H:
        return
    age = f"for {hours:.0f} h" if pin.since else "for an unknown time"
    text = f"{seat.name} has been pinned to {pin.node} {age}"
    if pin.reason:
        text += f": {pin.reason}"
    hint = (
        "a pinned service cannot fail over. If the maintenance is over, run `polity unpin "
        f"{shell_word(role)}`"
    )
    yield Problem(Level.WARNING, ProblemKind.LONG_PIN, role, text, hint, pin.node)


def _without_mount(node: str, work: WorkReport) -> Iterator[Problem]:
    if len(work.without_mount) < 2:
        return
    service, mount, *_ = work.without_mount
    # Later units may be running without the mount too. The mount itself must be stopped, in case it hides the
    # service's files.
    units = work.members[work.members.index(mount) :] if mount in work.members else (mount, service)
    stop = shell_line(["systemctl", "stop", *reversed(units)])
    pin = "" if work.is_pinned else f"`polity pin {shell_word(work.role)}`, and then "
    text = f"{service} of {work.role} is running on {node} without {mount}, so it may write to the wrong disk"
    hint = (
        f"run {pin}`{stop}` on {node}. Save any files that it wrote under the mount point, because mounting "
        f"will hide them. Only then run `polity unpin {shell_word(work.role)}`"
    )
    yield Problem(Level.ERROR, ProblemKind.WITHOUT_MOUNT, work.role, text, hint, node)


def _down_under_pin(node: str, work: WorkReport) -> Iterator[Problem]:
    if work.is_pinned and not progress_of_report(node, work).is_up and not work.without_mount:
        state = "stopped" if work.is_down else "not up"
        text = f"{work.role} is {state} on {node}, and polity will not start it while it is pinned"
        if work.blocks_starts:
            text = f"{work.role} is {state} on {node}, and its pin blocks all starts (--no-start)"
        unpin = f"polity unpin {shell_word(work.role)}"
        hint = f"when the maintenance is over, `{unpin}` starts it, unless it was paused"
        yield Problem(Level.WARNING, ProblemKind.PINNED_DOWN, work.role, text, hint, node)


def _restarts(node: str, work: WorkReport) -> Iterator[Problem]:
    if work.restarts:
        times = "once" if work.restarts == 1 else f"{work.restarts} times"
        text = f"{work.role} has crashed and was restarted on {node}, {times} in the last ten minutes"
        hint = f"`journalctl -u 'polity-service@*'` on {node} shows which unit crashed"
        yield Problem(Level.WARNING, ProblemKind.RESTARTED, work.role, text, hint, node)


def _outdated_supervisor(node: str, work: WorkReport, report: NodeReport) -> Iterator[Problem]:
    hint = f"run `polity service reload` on {node}"
    if work.reload_error:
        why = f"could not be reloaded: {work.reload_error}"
        hint = f"fix the error, and then {hint}"
    elif work.version and work.version != report.version:
        why = f"is running version {work.version}, but `polity agent` is running {report.version}"
        hint = f"run `polity upgrade` on {node}"
    else:
        return
    text = f"the supervisor of {work.role} on {node} {why}"
    yield Problem(Level.WARNING, ProblemKind.OLD_SUPERVISOR, work.role, text, hint, node)
