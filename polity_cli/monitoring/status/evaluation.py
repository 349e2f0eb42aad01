"""Evaluates the collected facts into the state and the problems of every service and job.

`polity status`, the status page, the metrics and `polity doctor` all show this result. The rules are grouped
by subject in the `*_problems.py` modules, and `kinds.py` explains how to add one. They make no queries, and
the caller supplies the time.

An error requires positive evidence. If a role has no recorded use, its purpose is unknown, so it causes an
error only when a command failed or was interrupted in its slot.
"""

from collections.abc import Collection, Iterable, Mapping

from polity_cli.core.consensus.slot import NO_SLOT
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.status.definition_problems import with_differences
from polity_cli.monitoring.status.elections import election_problems
from polity_cli.monitoring.status.evidence import with_view
from polity_cli.monitoring.status.holder_problems import row_of, stuck_holders
from polity_cli.monitoring.status.job_problems import evaluate_job
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.lease_problems import evaluate_leases
from polity_cli.monitoring.status.maintenance_problems import (
    leaving_rows,
    long_drains,
    long_leaves,
    long_pauses,
    maintenance_rows,
    pauses_of,
)
from polity_cli.monitoring.status.mirror_problems import with_mirror
from polity_cli.monitoring.status.node_problems import (
    VoterHealth,
    down_nodes,
    evaluate_nodes,
    evaluate_voters,
    is_time_known,
)
from polity_cli.monitoring.status.service_problems import evaluate_service
from polity_cli.monitoring.status.setup_problems import find_setup_problems
from polity_cli.monitoring.status.supervisor_problems import evaluate_supervisors, with_pins
from polity_cli.monitoring.status.work import (
    JobState,
    Level,
    Problem,
    RoleFacts,
    ScheduledJob,
    SeatFacts,
    Service,
    ServiceState,
    Work,
)
from polity_cli.monitoring.view.view import View


def evaluate(
    roles: Iterable[RoleFacts],
    view: View,
    now_s: float,
    voters: VoterHealth | None = None,
    marks: Mapping[str, SeatFacts] | None = None,
    of_all_roles: Iterable[Problem] = (),
) -> Work:
    """Return the state and the problems of all roles at the Unix time `now_s`.

    `marks` holds the drain record of each drained node. The problems `of_all_roles` are listed first.
    """
    drains = marks or {}
    reports = view.reports
    roles = list(with_view(roles, view))
    pauses = pauses_of(roles)
    table = _RoleTable(now_s, reports, view.silent)
    problems = list(of_all_roles)
    for facts in roles:
        problems += with_differences(facts, table.add(facts))
    has_work = bool(table.services or table.jobs)
    problems += evaluate_nodes(reports, now_s, has_work=has_work)
    if voters is not None:
        problems += evaluate_voters(voters, has_work=has_work)
    problems += find_setup_problems(reports)
    problems += long_drains(drains, now_s)
    problems += long_leaves(view, now_s)
    problems += long_pauses(pauses, now_s)
    return Work(
        problems=sorted(problems, key=_urgency),
        services=table.services,
        jobs=table.jobs,
        held=table.held,
        vacant=table.leaderless + table.vacant,
        drained=maintenance_rows(drains),
        paused=maintenance_rows(pauses),
        down_nodes=down_nodes(view, voters),
        leaving=leaving_rows(view),
    )


def _urgency(problem: Problem) -> tuple[bool, bool]:
    """Sort errors before warnings. Within each, the quorum comes first, because every role depends on it."""
    is_about_quorum = problem.kind in (ProblemKind.NO_WRITES, ProblemKind.NO_SPARE)
    return problem.level is not Level.ERROR, not is_about_quorum


class _RoleTable:
    """Evaluates each role as a service, a job or another role, and collects the rows of the status."""

    def __init__(self, now_s: float, reports: Mapping[str, NodeReport], silent: Collection[str]) -> None:
        self.services: list[Service] = []
        self.jobs: list[ScheduledJob] = []
        self.held: list[Service] = []
        self.leaderless: list[str] = []
        self.vacant: list[str] = []
        self._now_s = now_s
        self._reports = reports
        self._silent = silent
        self._is_time_known = is_time_known(reports, now_s)

    def add(self, facts: RoleFacts) -> list[Problem]:
        """Add the row of a role, and return its problems."""
        kind = facts.use.kind if facts.use else None
        has_used_a_slot = facts.seats[0].tenure.slot != NO_SLOT
        if kind is Kind.SERVICE:
            return self._add_service(facts)
        if kind is Kind.JOB or (kind is None and has_used_a_slot):
            return self._add_job(facts)
        return self._add_other(facts)

    def _add_service(self, facts: RoleFacts) -> list[Problem]:
        row, problems = evaluate_service(with_pins(facts), self._now_s)
        problems += evaluate_supervisors(facts, self._now_s, self._reports)
        problems += evaluate_leases(facts, self._now_s)
        row, problems = with_mirror(facts, row, problems)
        self.services.append(row)
        return problems

    def _add_job(self, facts: RoleFacts) -> list[Problem]:
        facts = facts._replace(may_be_elsewhere=bool(self._silent))
        row, problems = evaluate_job(facts, self._now_s, self._reports, is_time_known=self._is_time_known)
        self.jobs.append(row)
        if row.state != JobState.CUT_OFF:  # the `cut_off` problem already reports a missing holder
            problems += stuck_holders(facts)
        return problems

    def _add_other(self, facts: RoleFacts) -> list[Problem]:
        """Add a lock or a `polity elect` role. If it is paused, it is listed only under maintenance."""
        if any(seat.is_held for seat in facts.seats):
            is_idle = any(
                seat.idle or seat.election_fault is ProblemKind.LEASE_EXPIRED for seat in facts.seats
            )
            self.held.append(row_of(facts, ServiceState.IDLE if is_idle else ServiceState.HELD))
        elif not any(seat.tenure.is_paused for seat in facts.seats):
            (self.leaderless if facts.seats[0].tenure.is_leaderless else self.vacant).append(facts.role)
        return [*stuck_holders(facts), *election_problems(facts)]
