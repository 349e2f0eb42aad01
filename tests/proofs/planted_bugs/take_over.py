"""Injected bugs in `polity elect --take-over`."""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import ClassVar

from polity_cli.core.client.leases import Leases
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import is_mark
from polity_cli.core.consensus.tenure import HolderKind, Tenure
from polity_cli.core.election import absences, attempt, crowd, eligibility
from polity_cli.core.election import take_over as election
from polity_cli.core.election.absences import AbsenceTimer
from polity_cli.core.election.attempt import TakeOverAttempt
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.operations import own_voter
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.failover import manager
from polity_cli.roles.failover import policy as rules
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import agent_failover as agents
from tests.proofs.simulation import take_over
from tests.proofs.simulation import take_over_turns as turns


@dataclass(frozen=True)
class SimultaneousTakeOvers:
    """Runs the schedules of `simulation/take_over.py` until one fails."""

    breaks: str
    seeds: range = take_over.SEEDS
    name: ClassVar = "simultaneous take-overs"

    def run(self, *, with_trace=True):
        for seed in self.seeds:
            try:
                take_over.simulate(seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(self.seeds)} schedules")


@dataclass(frozen=True)
class Turns:
    """Runs a scenario of `simulation/take_over_turns.py` until it fails."""

    breaks: str
    scenario: Callable
    name: ClassVar = "turns of a take-over"

    def run(self, *, with_trace=True):
        for seed in range(2):
            try:
                turns.simulate(self.scenario, seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding("2 schedules")


@dataclass(frozen=True)
class AgentFailover:
    """Runs a scenario of `simulation/agent_failover.py`."""

    breaks: str
    scenario: Callable
    name: ClassVar = "failover by agents"

    def run(self, *, with_trace=True):
        try:
            agents.simulate(self.scenario, candidate=False)
        except Violation as violation:
            return Finding("1 schedule", str(violation))
        return Finding("1 schedule")


def _drop_guards(patch, **guards):
    shipped = Session.transfer

    def transfer(session, role, to, **options):
        is_operator = options.get("anew")
        return shipped(session, role, to, **(options if is_operator else options | guards))

    patch.setattr(Session, "transfer", transfer)


@bug(SimultaneousTakeOvers("E1"))
def an_election_takes_over_without_guards(patch):
    _drop_guards(patch, holder=None, term=None)


@bug(SimultaneousTakeOvers("E1"))
def an_election_takes_over_from_any_term_of_the_holder(patch):
    _drop_guards(patch, term=None)


@bug(SimultaneousTakeOvers("E2"))
def an_election_checks_for_a_drain_only_before_it_takes_over(patch):
    patch.setattr(TakeOverAttempt, "_release_if_drained", lambda *_: None)


@bug(SimultaneousTakeOvers("E3"))
def an_election_takes_silence_for_an_answer(patch):
    patch.setattr(Leases, "ended", lambda *_, **__: 0)


@bug(SimultaneousTakeOvers("E3", take_over.SERF_OUTAGES))
def an_agent_without_serf_blocks_the_take_over_forever(patch):
    patch.setattr(election, "SERF_DOWN_S", inf)


@bug(SimultaneousTakeOvers("E4", take_over.SERF_OUTAGES))
def an_election_takes_over_during_a_serf_restart(patch):
    patch.setattr(election, "SERF_DOWN_S", 30.0)


@bug(SimultaneousTakeOvers("E4", take_over.SERF_OUTAGES))
def an_agent_counts_from_an_earlier_serf_outage(patch):
    shipped = ReportStore.set_serf_reachable
    patch.setattr(ReportStore, "set_serf_reachable", lambda store, _: shipped(store, False))


@bug(SimultaneousTakeOvers("E4", take_over.SERF_OUTAGES))
def an_election_assumes_that_an_agent_has_no_serf_unless_it_reports_otherwise(patch):
    shipped = NodeReport.of
    patch.setattr(NodeReport, "of", lambda data: shipped({"serf_down_s": 3600.0, **data}))


@bug(SimultaneousTakeOvers("E2", take_over.VACANCIES))
def an_election_trusts_its_ledger_about_a_drain(patch):
    shipped = Session.query

    def query(session, name, **options):
        outcome = shipped(session, name, **options)
        return outcome._replace(tenure=own_voter.confirmed(session, name)) if is_mark(name) else outcome

    patch.setattr(Session, "query", query)


@bug(SimultaneousTakeOvers("E2", take_over.VACANCIES))
def a_probe_fills_the_vacancy(patch):
    shipped = Session.elect
    patch.setattr(Session, "elect", lambda *call, fills_vacancy=True, **options: shipped(*call, **options))


@bug(SimultaneousTakeOvers("E9", take_over.VACANCIES))
def an_election_fills_a_vacancy_without_only_if(patch):
    patch.setattr(eligibility, "run_only_if", lambda *_: None)


@bug(SimultaneousTakeOvers("E9", take_over.DEAD_HOLDERS))
def an_election_takes_over_without_only_if(patch):
    patch.setattr(election, "run_only_if", lambda *_: None)


@bug(SimultaneousTakeOvers("E16", take_over.FORMER_JOBS))
def an_earlier_job_protects_an_elected_holder(patch):
    patch.setattr(Tenure, "is_rescued", True)


@bug(SimultaneousTakeOvers("E16", take_over.FORMER_JOBS))
def an_election_takes_over_from_a_run(patch):
    patch.setattr(HolderKind, "needs_process", False)


@bug(Turns("E10", turns.all_compete))
def all_candidates_have_the_same_turn(patch):
    patch.setattr(election, "turn_s", lambda *_: 0.0)


@bug(Turns("E10", turns.all_compete_in_close_turns))
def the_late_turns_do_not_wait_for_the_first(patch):
    patch.setattr(election, "LATE_TURN_S", 0.0)


@bug(Turns("E10", turns.one_group_competes))
def turns_follow_the_order_of_the_names(patch):
    patch.setattr(crowd, "_shuffle_key", lambda role, node: node)


@bug(Turns("E10", turns.the_holders_host_is_silent))
def a_candidate_queries_the_holder_of_a_term_that_has_ended(patch):
    patch.setattr(TakeOver, "_check_unchanged", lambda *_: None)


def _skip_objections(patch, *, after_query):
    shipped, ended = TakeOverAttempt.objection, Leases.ended
    has_asked = set()

    def objection(failover, *arguments):
        is_skipped = (failover._session.leases in has_asked) == after_query
        return None if is_skipped else shipped(failover, *arguments)

    patch.setattr(TakeOverAttempt, "objection", objection)
    patch.setattr(Leases, "ended", lambda it, *call, **rest: has_asked.add(it) or ended(it, *call, **rest))


@bug(Turns("E10", turns.the_holder_is_drained))
def a_candidate_queries_the_holder_before_the_voters(patch):
    _skip_objections(patch, after_query=False)


@bug(Turns("E10", turns.no_candidate_is_eligible))
def a_candidate_queries_the_holder_before_only_if(patch):
    def run_only_if(session, policy, deadline):
        session.leases.ended(take_over.ROLE, turns.HOLDER, deadline=deadline)
        eligibility.run_only_if(session, policy, deadline)

    patch.setattr(election, "run_only_if", run_only_if)


@bug(Turns("E11", turns.the_holder_returns_before_a_late_turn))
def a_candidate_sleeps_until_its_turn(patch):
    patch.setattr(attempt, "OBSERVE_EVERY_S", inf)
    patch.setattr(absences, "MAX_BLIND_S", inf)


@bug(Turns("E11", turns.serf_hangs_while_the_holder_is_back))
def an_absence_counts_across_a_gap(patch):
    patch.setattr(absences, "MAX_BLIND_S", inf)


@bug(Turns("E11", turns.the_second_holder_dies_later))
def an_absence_counts_from_the_first_observation_of_any_holder(patch):
    shipped, first_s = AbsenceTimer.gone_since_s, {}
    patch.setattr(AbsenceTimer, "gone_since_s", lambda it, node: first_s.setdefault(it, shipped(it, node)))


@bug(Turns("E12", turns.the_holder_is_drained_during_the_query))
def a_candidate_relies_on_the_voters_earlier_answers(patch):
    _skip_objections(patch, after_query=True)


@bug(Turns("E13", turns.the_last_node_competes_alone_in_close_turns))
def a_turn_starts_arbitrarily_late(patch):
    patch.setattr(election, "LAST_TURN_S", inf)


@bug(Turns("E13", turns.two_holders_die_together))
def a_candidate_observes_only_the_current_seats_holder(patch):
    patch.setattr(TakeOver, "observe_also", lambda *_: None)


@bug(Turns("E14", turns.all_compete))
def a_candidate_waits_for_its_turn_although_the_term_has_ended(patch):
    patch.setattr(TakeOverAttempt, "check_news", lambda *_: None)


@bug(Turns("E15", turns.all_compete))
def a_candidate_polls_all_members(patch):
    shipped = Session.status_of
    patch.setattr(Session, "status_of", lambda it, _: shipped(it, [node.name for node in it.members()]))


@bug(AgentFailover("AF1", agents.a_run_holds_the_role))
def an_agent_recalls_a_run_whose_node_serf_has_lost(patch):
    patch.setattr(manager, "why_protected", lambda *_: None)


@bug(AgentFailover("AF1", agents.the_holder_is_drained))
def an_agent_never_asks_again_about_a_protected_holder(patch):
    patch.setattr(rules, "back_off", lambda view, _: view._replace(retry_s=inf))


@bug(AgentFailover("AF2", agents.the_voters_are_slow))
def an_agents_reads_share_one_deadline(patch):
    def why_protected(session, seat, old, deadline):
        shared = deadline()
        return attempt.why_protected(session, seat, old, lambda: shared)

    patch.setattr(manager, "why_protected", why_protected)


@bug(AgentFailover("AF3", agents.a_run_holds_the_role))
def an_agent_keeps_asking_about_a_run(patch):
    patch.setattr(manager, "inf", 1e9)
