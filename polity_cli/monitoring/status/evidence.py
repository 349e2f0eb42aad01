"""Adds the reports and standbys in the cluster view to the facts about each role."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.consensus.uses import Kind
from polity_cli.monitoring.status.work import Reported, RoleFacts, SeatFacts
from polity_cli.monitoring.view.role_uses import effective_use, should_run
from polity_cli.monitoring.view.standbys import Eligibility, standbys, why_unfit
from polity_cli.monitoring.view.view import View


def with_view(roles: Iterable[RoleFacts], view: View) -> Iterator[RoleFacts]:
    """Yield these roles with their reports, and then those that are set up but have never had a holder."""
    by_role: dict[str, list[Reported]] = defaultdict(list)
    for node, report in view.reports.items():
        for work in report.work:
            by_role[work.role].append(
                Reported(node, work, why_unfit(report, work), not view.takes_work(node))
            )
    for facts in roles:
        yield _add_standbys(_add_reports(facts, by_role.pop(facts.role, [])), view)
    for role, reported in sorted(by_role.items()):
        if any(should_run(entry.work) for entry in reported):
            never_held = RoleFacts(role, None, [SeatFacts(role, VACANT)], [])
            yield _add_standbys(_add_reports(never_held, reported), view)


def _add_reports(facts: RoleFacts, reported: Sequence[Reported]) -> RoleFacts:
    use = effective_use(facts.use, (report.work for report in reported))
    if use is None:
        return facts._replace(reported=[])
    return facts._replace(use=use, reported=[report for report in reported if report.work.kind == use.kind])


def _add_standbys(facts: RoleFacts, view: View) -> RoleFacts:
    is_service = facts.use is not None and facts.use.kind is Kind.SERVICE
    # Every node may report a job, but a job or a lock has standbys only while runs wait for it.
    nodes = standbys(view, facts.role).values() if is_service or view.queues.get(facts.role) else ()
    waiting = facts.waiting
    if facts.role in view.queues:
        waiting = [report.node for report in nodes if report.is_waiting]
    drained = sorted(report.node for report in nodes if report.state is Eligibility.DRAINED)
    facts = facts._replace(view=view, waiting=waiting, drained=drained)
    if not is_service:
        return facts
    return facts._replace(
        unfit={report.node: report.why for report in nodes if report.is_unfit},
        strays=[report.node for report in nodes if report.state is Eligibility.STRAY],
    )
