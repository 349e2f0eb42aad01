"""Sets the nodes' reports beside the registers. Where a node has no report, the registers' word stands."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from polity_cli.client.reports import why_unfit
from polity_cli.consensus.tenure import VACANT
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.status.work import HAND_OVER_S, Reported, RoleFacts, SeatFacts
from polity_cli.wire.report import NodeReport, Origin, Phase, WorkReport


def with_reports(
    roles: Iterable[RoleFacts], reports: Mapping[str, NodeReport], drained: Collection[str]
) -> Iterator[RoleFacts]:
    """These roles, and those that are set up on a node but have never had a holder."""
    by_role: dict[str, list[Reported]] = defaultdict(list)
    for node, report in reports.items():
        for work in report.work:
            by_role[work.role].append(Reported(node, work, why_unfit(report, work), node in drained))
    for facts in roles:
        yield _compared(facts, by_role.pop(facts.role, []), reports)
    for role, found in sorted(by_role.items()):
        if any(_is_expected(it.work) for it in found):
            yield _compared(RoleFacts(role, None, [SeatFacts(role, VACANT)], []), found, reports)


def _is_expected(work: WorkReport) -> bool:
    """An agent also remembers runs of long ago, whose role may be retired."""
    is_waiting = work.phase in (Phase.STANDBY, Phase.UNFIT, Phase.BLOCKED) and work.phase_s >= HAND_OVER_S
    return work.origin == Origin.TIMER if work.kind == Kind.JOB else work.kind == Kind.SERVICE and is_waiting


def _compared(facts: RoleFacts, found: list[Reported], reports: Mapping[str, NodeReport]) -> RoleFacts:
    use = facts.use
    if use is None or use.kind is Kind.LOCK:
        use = next((RoleUse(Kind(it.work.kind), it.work.seats) for it in found if _is_expected(it.work)), use)
    found = [it for it in found if use and it.work.kind == use.kind]
    facts = facts._replace(use=use, reported=found)
    if use is None or use.kind is not Kind.SERVICE:
        return facts
    # A run of an earlier version tells its agent nothing, but it needs the same disk.
    silent = (node for node in (*(facts.waiting or ()), *facts.drained) if node in reports)
    seen = {node: reports[node].fault for node in silent if reports[node].fault}
    holders = {seat.tenure.holder for seat in facts.seats}
    seen |= {it.node: it.why_unfit for it in found if it.why_unfit and it.node not in holders}
    out = seen.keys() | {it.node for it in found if it.work.phase in (Phase.ENDED, Phase.STOPPED)}
    # A voter may have missed that the holder has left the queue.
    out |= {it.node for it in found if it.node in holders} - {
        it.node for it in found if it.work.phase == Phase.STANDBY
    }
    return facts._replace(
        waiting=None if facts.waiting is None else [node for node in facts.waiting if node not in out],
        drained=[node for node in facts.drained if node not in out],
        unfit={**facts.unfit, **seen},
        strays={*facts.strays, *(it.node for it in found if it.work.phase == Phase.BLOCKED)}
        & {*facts.unfit, *seen},
    )
