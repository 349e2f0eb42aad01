"""Warns about services that repeatedly lose their lease."""

from collections.abc import Iterator, Sequence

from polity_cli.monitoring.status.interruptions import WorkInterruption, interruptions
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import Level, Problem, RoleFacts, SeatFacts, few
from polity_cli.system.shell import shell_word

_MIN_LOSSES = 3
_LOSS_WINDOW_S = 3600
_STABLE_S = 1800
"""How long the warning lasts after the latest loss. This exceeds the default notification delay."""


def evaluate_leases(facts: RoleFacts, now_s: float) -> Iterator[Problem]:
    """Warn of repeated losses. Seats count separately, because one fault may hit all of them."""
    seat = max(facts.seats, key=lambda seat: len(_recent_losses(seat, now_s)))
    losses = _recent_losses(seat, now_s)
    if len(losses) < _MIN_LOSSES:
        return
    nodes = sorted({loss.node for loss in losses if loss.node})
    where = f", on {few(nodes)}" if nodes else ""
    text = f"{seat.name} has lost its lease {len(losses)} times within an hour{where}"
    hint = f"{_likely_cause(losses, nodes)}. `polity log {shell_word(seat.name)}` shows when it happened"
    yield Problem(Level.WARNING, ProblemKind.FLAPPING, facts.role, text, hint)


def _recent_losses(seat: SeatFacts, now_s: float) -> list[WorkInterruption]:
    if seat.tenure.is_paused or seat.tenure.exit_code == 0:
        return []
    losses = [interruption for interruption in interruptions(seat.log) if interruption.ending.is_lost_lease]
    if not losses or abs(now_s - losses[-1].at) > _STABLE_S:
        return []
    return [loss for loss in losses if abs(losses[-1].at - loss.at) <= _LOSS_WINDOW_S]


def _likely_cause(losses: Sequence[WorkInterruption], nodes: Sequence[str]) -> str:
    if not any(loss.ending.is_by_others for loss in losses):
        return (
            "the node was up, but a quorum of voters did not respond in time: check for slow voters or "
            "packet loss"
        )
    if len(nodes) == 1:
        return f"{nodes[0]} probably has a bad link, is overloaded, or keeps going down"
    return "the network between the nodes is probably unreliable, or the lease is too short for their load"
