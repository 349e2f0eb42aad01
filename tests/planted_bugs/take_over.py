"""Injected bugs in `polity elect --take-over`."""

from dataclasses import dataclass
from math import inf
from typing import ClassVar

from polity_cli.client import eligibility, own_voter
from polity_cli.client.session import Session
from polity_cli.consensus.drain_marks import is_mark
from polity_cli.failover import election
from polity_cli.reports.store import ReportStore
from polity_cli.wire.report import NodeReport
from tests.checkers.operation import Violation
from tests.planted_bugs.checks import Finding
from tests.planted_bugs.registry import bug
from tests.simulation import take_over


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
    patch.setattr(election, "_release_if_drained", lambda *_: None)


@bug(SimultaneousTakeOvers("E3"))
def an_election_takes_silence_for_an_answer(patch):
    patch.setattr(election, "_sign_of_life", lambda *_: "it answers")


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
def an_election_assumes_that_an_older_agent_has_no_serf(patch):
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
