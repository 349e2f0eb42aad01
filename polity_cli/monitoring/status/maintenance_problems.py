"""Lists drained and leaving nodes and paused roles, and warns about those that seem forgotten.

A drain is stored as a reserved role, so both are passed as `SeatFacts`, keyed by node or role name.
"""

from collections.abc import Iterable, Iterator, Mapping

from polity_cli.core.membership.voter_tags import tag_deletion
from polity_cli.core.operations.seats import split_seat
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import FORGOTTEN_H, Level, Maintenance, Problem, RoleFacts, SeatFacts
from polity_cli.monitoring.view.view import View
from polity_cli.system.clock import utc
from polity_cli.system.shell import shell_word

LONG_LEAVE_S = 180
"""Three times the default timeout of `polity leave`. A node is normally terminated right after it."""


def pauses_of(roles: Iterable[RoleFacts]) -> dict[str, SeatFacts]:
    """Return the paused seats. If a role's first seat is paused, its other seats are omitted."""
    paused = {seat.name: seat for facts in roles for seat in facts.seats if seat.tenure.is_paused}
    for name in list(paused):
        role, _ = split_seat(name)
        if role != name and role in paused:
            del paused[name]
    return paused


def maintenance_rows(seats: Mapping[str, SeatFacts]) -> list[Maintenance]:
    rows = []
    for name, seat in seats.items():
        if seat.log:
            rows.append(Maintenance(name, seat.log[0].reason, utc(seat.log[0].at)))
        else:
            rows.append(Maintenance(name, "", None))
    return rows


def leaving_rows(view: View) -> list[Maintenance]:
    return [
        Maintenance(
            node, "ready to be terminated" if node in view.retired else "", utc(since) if since else None
        )
        for node, since in sorted(view.leaving.items())
    ]


def long_leaves(view: View, now_s: float) -> Iterator[Problem]:
    """Warn about nodes that still run long after `polity leave`, and at once if no other node remains.

    A leave of unknown age counts as old.
    """
    are_all_leaving = all(node in view.leaving for node in view.alive)
    for node, since in sorted(view.leaving.items()):
        if are_all_leaving:
            text = f"{node} is leaving the cluster like every other node, so no node can win a role"
        elif abs(now_s - since) >= LONG_LEAVE_S:
            text = (
                f"{node} is still running after `polity leave`, but wins no elections and takes no new work"
            )
        else:
            continue
        finish = "run `polity leave --drain` there"
        if node in view.retired:
            finish = (
                "terminate the node. If it stays in Serf without polity, run "
                f"`{tag_deletion(view.namespace)}` there"
            )
        hint = f"to undo the leave, run `polity leave --cancel` on {node}. To complete it, {finish}"
        yield Problem(Level.WARNING, ProblemKind.LONG_LEAVE, None, text, hint, node)


def long_drains(drains: Mapping[str, SeatFacts], now_s: float) -> Iterator[Problem]:
    for node, drain in drains.items():
        if _seems_forgotten(drain, now_s):
            text = f"{node} has been drained {_how_long_and_why(drain, now_s)}"
            hint = f"if the maintenance is over, run `polity undrain {shell_word(node)}`"
            yield Problem(Level.WARNING, ProblemKind.LONG_DRAIN, None, text, hint, node)


def long_pauses(pauses: Mapping[str, SeatFacts], now_s: float) -> Iterator[Problem]:
    for role, seat in pauses.items():
        if _seems_forgotten(seat, now_s):
            text = f"{role} has been paused {_how_long_and_why(seat, now_s)}"
            hint = f"if the maintenance is over, run `polity resume {shell_word(role)}`"
            yield Problem(Level.WARNING, ProblemKind.LONG_PAUSE, role, text, hint)


def _seems_forgotten(seat: SeatFacts, now_s: float) -> bool:
    return seat.age_s(now_s) >= FORGOTTEN_H * 3600


def _how_long_and_why(seat: SeatFacts, now_s: float) -> str:
    hours = seat.age_s(now_s) // 3600
    how_long = f"for {hours:.0f} h" if seat.log else "for an unknown time"
    reason = seat.reason_at(0)
    return f"{how_long}: {reason}" if reason else how_long
