"""Adds the nodes' reports to what the voters know. Where a node has no report, the voters' word stands."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from polity_cli.client.reports import why_unfit
from polity_cli.consensus.tenure import VACANT
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.status.work import HAND_OVER_S, Reported, RoleFacts, SeatFacts
from polity_cli.wire.report import NodeReport, Origin, Phase, WorkReport


def with_reports(
    roles: Iterable[RoleFacts], reports: Mapping[str, NodeReport], drained: Collection[str]
) -> Iterator[RoleFacts]:
    """Yield these roles with their reports, and then those that are set up but have never had a holder."""
    by_role: dict[str, list[Reported]] = defaultdict(list)
    for node, report in reports.items():
        for work in report.work:
            by_role[work.role].append(Reported(node, work, why_unfit(report, work), node in drained))
    for facts in roles:
        yield _add_reports(facts, by_role.pop(facts.role, []), reports)
    for role, reported in sorted(by_role.items()):
        if any(_should_run(found.work) for found in reported):
            never_held = RoleFacts(role, None, [SeatFacts(role, VACANT)], [])
            yield _add_reports(never_held, reported, reports)


def _should_run(work: WorkReport) -> bool:
    """Whether a report proves that the role is in use. An agent also remembers roles that were retired."""
    if work.kind == Kind.JOB:
        return work.origin == Origin.TIMER
    is_waiting = work.phase in (Phase.STANDBY, Phase.UNFIT, Phase.BLOCKED)
    return work.kind == Kind.SERVICE and is_waiting and work.phase_s >= HAND_OVER_S


def _add_reports(
    facts: RoleFacts, reported: Sequence[Reported], reports: Mapping[str, NodeReport]
) -> RoleFacts:
    use = _use_of(facts, reported)
    if use is None:
        return facts._replace(reported=[])
    facts = facts._replace(use=use, reported=[found for found in reported if found.work.kind == use.kind])
    if use.kind is Kind.SERVICE:
        return _correct_standbys(facts, reports)
    return facts


def _use_of(facts: RoleFacts, reported: Sequence[Reported]) -> RoleUse | None:
    """Return what a role is for. The voters record that only once a run has won the role."""
    if facts.use is not None and facts.use.kind is not Kind.LOCK:
        return facts.use
    for found in reported:
        if _should_run(found.work):
            return RoleUse(Kind(found.work.kind), found.work.seats)
    return facts.use


def _correct_standbys(facts: RoleFacts, reports: Mapping[str, NodeReport]) -> RoleFacts:
    """Remove from the queue of a service the nodes whose reports show that they would not take it over."""
    newly_unfit = _unfit_by_reports(facts, reports)
    no_standbys = newly_unfit.keys() | _not_standing_by(facts)
    unfit = {**facts.unfit, **newly_unfit}
    blocked = {found.node for found in facts.reported if found.work.phase == Phase.BLOCKED}
    waiting = facts.waiting
    if waiting is not None:
        waiting = [node for node in waiting if node not in no_standbys]
    return facts._replace(
        waiting=waiting,
        drained=[node for node in facts.drained if node not in no_standbys],
        unfit=unfit,
        strays={*facts.strays, *blocked} & unfit.keys(),
    )


def _unfit_by_reports(facts: RoleFacts, reports: Mapping[str, NodeReport]) -> dict[str, str]:
    unfit = {}
    # A run of an earlier version tells its agent nothing, but it needs the same disk.
    for node in (*(facts.waiting or ()), *facts.drained):
        if node in reports and reports[node].fault:
            unfit[node] = reports[node].fault
    holders = {seat.tenure.holder for seat in facts.seats}
    for found in facts.reported:
        if found.why_unfit and found.node not in holders:
            unfit[found.node] = found.why_unfit
    return unfit


def _not_standing_by(facts: RoleFacts) -> set[str]:
    """Return the nodes whose runs are gone, and the holders without a further run that stands by.

    A voter may have missed that they have left the queue.
    """
    gone = {found.node for found in facts.reported if found.work.has_withdrawn}
    holders = {seat.tenure.holder for seat in facts.seats}
    reporting_holders = {found.node for found in facts.reported if found.node in holders}
    standbys = {found.node for found in facts.reported if found.work.phase == Phase.STANDBY}
    return gone | (reporting_holders - standbys)
