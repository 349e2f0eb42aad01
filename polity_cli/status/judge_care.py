"""The part of `judge.py` for pins, restarts in place, and supervisors that have missed an upgrade."""

from collections.abc import Iterator, Mapping

from polity_cli.consensus.shell import shell_word
from polity_cli.status.work import FORGOTTEN_H, Level, Problem, RoleFacts, SeatFacts
from polity_cli.wire.report import NodeReport, Origin, Phase, WorkReport


def with_pins(facts: RoleFacts) -> RoleFacts:
    """Count the node of each pin as the holder, even without the role, as long as that node shows life."""
    return facts._replace(seats=[_as_pinned(facts, seat) for seat in facts.seats])


def _as_pinned(facts: RoleFacts, seat: SeatFacts) -> SeatFacts:
    if seat.pin is None:
        return seat
    node = seat.pin.node
    for found in facts.reported:
        if found.node == node and found.work.is_pinned and found.work.is_running:
            tenure = seat.tenure._replace(holder=node, term=found.work.term)
            return seat._replace(tenure=tenure, gone="", idle=None, left_on=None)
    is_renewed = seat.tenure.holder == node and not seat.idle
    return seat if is_renewed else seat._replace(left_on=node, idle=None)


def judge_care(facts: RoleFacts, now_s: float, reports: Mapping[str, NodeReport]) -> Iterator[Problem]:
    for seat in facts.seats:
        yield from _long_pin(facts.role, seat, now_s)
    for node, work, *_ in facts.reported:
        if work.origin == Origin.TIE and work.is_running:
            yield from _down_under_pin(node, work)
            yield from _restarts(node, work)
            yield from _old_code(node, work, reports[node])


def _long_pin(role: str, seat: SeatFacts, now_s: float) -> Iterator[Problem]:
    if seat.pin is None:
        return
    node, reason, since = seat.pin
    hours = abs(now_s - since) // 3600
    if hours >= FORGOTTEN_H:
        age = f"for {hours:.0f} h" if since else "since an unknown time"
        text = f"{seat.name} has been pinned to {node} {age}{reason and f': {reason}'}"
        hint = f"no node can take it over. Only if the maintenance is over: `polity unpin {shell_word(role)}`"
        yield Problem(Level.WARNING, "long_pin", role, text, hint, node)


def _down_under_pin(node: str, work: WorkReport) -> Iterator[Problem]:
    if work.is_pinned and work.phase != Phase.UP:
        text = f"{work.role} is not up on {node}, and polity starts nothing while it is pinned"
        hint = f"when the maintenance is over, `polity unpin {shell_word(work.role)}` starts it"
        yield Problem(Level.WARNING, "pinned_down", work.role, text, hint, node)


def _restarts(node: str, work: WorkReport) -> Iterator[Problem]:
    if work.restarts:
        times = "once" if work.restarts == 1 else f"{work.restarts} times"
        text = f"{work.role} has crashed and was restarted on {node}, {times} in the last ten minutes"
        hint = f"`journalctl -u 'polity-service@*'` on {node} names the member"
        yield Problem(Level.WARNING, "restarted", work.role, text, hint, node)


def _old_code(node: str, work: WorkReport, report: NodeReport) -> Iterator[Problem]:
    hint = f"run `polity service reload` on {node}"
    if work.reload_error:
        why = f"could not replace itself: {work.reload_error}"
        hint = f"correct that, and {hint}"
    elif work.can_reload and work.version != report.version:
        why = f"has the version {work.version}, and its agent {report.version}"
        hint = f"run `polity upgrade` on {node}"
    elif report.can_reload and not work.can_reload:
        why = "is too old to replace itself, to inspect its members, or to be pinned"
        hint += " while that node only stands by, as during a drain"
    else:
        return
    text = f"the supervisor of {work.role} on {node} {why}"
    yield Problem(Level.WARNING, "old_supervisor", work.role, text, hint, node)
