"""Bugs in what an operation makes of its answers, what it reports, and how it tries again."""

from collections.abc import Collection
from typing import Any

import pytest

from polity_cli.core.consensus import operation, proposer, tally, verdicts
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.machine import Randomness, Step
from polity_cli.core.consensus.operation import OperationPhase, Proposer, Purpose, Verdict
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.model.operations.small_cases import (
    ELECTION_AND_RECALL,
    FIVE_VOTERS,
    MISSED_RECALL,
    OUTLIVED,
    OVERTAKEN_RECALL,
    PENDING_VACANCY,
    TAKEN_TERM,
    TWO_ELECTIONS,
    UNDONE,
)
from tests.proofs.model.operations.transitions import NOT_READS
from tests.proofs.planted_bugs.checks import Directed, ModelCheck, RandomSchedules
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import scenarios

Patch = pytest.MonkeyPatch


@bug(ModelCheck(FIVE_VOTERS, "S3"), Directed(scenarios.h4_one_no_proves_nothing))
def one_no_suffices(patch: Patch) -> None:
    shipped = proposer._after_stand

    def after_stand(c: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
        states = dict(c.states)
        for no in tally.noes(states, c.base.ballot, c.ballot):
            verdict = verdicts.verdict(c, states[no].confirmed)
            assert verdict is not None
            return proposer._done(c, verdict, states[no].confirmed)
        return shipped(c, now_s, rng)

    patch.setattr(proposer, "_after_stand", after_stand)


@bug(ModelCheck(TWO_ELECTIONS, "S3"), RandomSchedules("3"))
def a_classic_quorum_of_votes_elects_another(patch: Patch) -> None:
    shipped = proposer._after_stand

    def after_stand(c: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
        states = dict(c.states)
        most = tally.most_votes(states, c.base.ballot)
        if c.voter_list.is_quorum(most) and states[min(most)].tenure != c.stood:
            verdict = verdicts.verdict(c, states[min(most)].tenure)
            assert verdict is not None
            return proposer._done(c, verdict, states[min(most)].tenure)
        return shipped(c, now_s, rng)

    patch.setattr(proposer, "_after_stand", after_stand)


@bug(ModelCheck(TWO_ELECTIONS, "S3"), RandomSchedules("3"), Directed(scenarios.h2_a_no_may_name_oneself))
def a_no_that_names_the_candidate_is_a_loss(patch: Patch) -> None:
    shipped = verdicts.verdict

    def evaluate(c: Proposer, current: Tenure) -> Verdict | None:
        verdict = shipped(c, current)
        return Verdict.LOST if c.phase is OperationPhase.STAND and verdict is Verdict.WON else verdict

    patch.setattr(verdicts, "verdict", evaluate)


@bug(
    ModelCheck(TWO_ELECTIONS, "S3"),
    RandomSchedules("3"),
    Directed(scenarios.h8_nothing_is_reported_before_a_quorum_accepted_it),
)
def a_result_is_reported_before_the_accept_quorum(patch: Patch) -> None:
    shipped = proposer._accept

    def accept(c: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
        step = shipped(c, now_s, rng)
        if step.state.verdict in (Verdict.WON, Verdict.RECALLED, Verdict.UNKNOWN):
            return step
        assert step.state.verdict is not None
        return proposer._done(step.state, step.state.verdict, step.state.proposal)

    patch.setattr(proposer, "_accept", accept)


@bug(
    ModelCheck(MISSED_RECALL, "S3"),
    RandomSchedules("4"),
    Directed(scenarios.h5_the_local_ledger_is_only_a_hint),
)
def a_result_is_reported_from_the_local_ledger(patch: Patch) -> None:
    shipped = proposer.start

    def begin(order: operation.Order, voter_list: VoterList, **rest: Any) -> Step[Proposer]:
        step = shipped(order, voter_list, **rest)
        local = rest["local"]
        if order.purpose is Purpose.ELECT and local is not None and not local.confirmed.is_vacant:
            verdict = Verdict.HELD if local.confirmed.holder == order.node else Verdict.LOST
            return proposer._done(step.state, verdict, local.confirmed)
        return step

    patch.setattr(proposer, "start", begin)


@bug(
    ModelCheck(PENDING_VACANCY, "S3", assume=NOT_READS),
    Directed(scenarios.a_read_reports_nothing_while_a_higher_term_is_pending),
)
def a_read_ignores_that_a_proposal_is_pending(patch: Patch) -> None:
    shipped = proposer._after_read

    def after_read(c: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
        states = dict(c.states)
        chosen = tally.settled(states, c.voter_list)
        if chosen is not None and c.voter_list.is_quorum(frozenset(states)):
            verdict = verdicts.verdict(c, chosen.tenure)
            if verdict is not None:
                return proposer._done(c, verdict, chosen.tenure)
        return shipped(c, now_s, rng)

    patch.setattr(proposer, "_after_read", after_read)


@bug(ModelCheck(ELECTION_AND_RECALL, "S3", assume=NOT_READS))
def an_accepted_tenure_is_announced_as_chosen(patch: Patch) -> None:
    """A read that ends an operation announces the tenure at the highest ballot that it saw, chosen or not."""
    shipped = proposer._after_read

    def after_read(c: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
        step = shipped(c, now_s, rng)
        outcome = step.state.outcome
        if outcome is None:
            return step
        highest = max((s for _, s in c.states), key=lambda s: s.accepted)
        news = Chosen(highest.accepted, highest.tenure)
        return Step(step.state._replace(outcome=outcome._replace(chosen=news)))

    patch.setattr(proposer, "_after_read", after_read)


@bug(ModelCheck(TWO_ELECTIONS, "L1", assume=NOT_READS))
def a_candidate_never_prepares(patch: Patch) -> None:
    """After a stand without a result it stands again, which some answers make fail for ever."""
    shipped = proposer.wake

    def wake(
        c: Proposer, now_s: float, rng: Randomness, alive: Collection[bytes] | None = None, codec: Any = None
    ) -> Step[Proposer]:
        if c.phase is OperationPhase.YIELD and c.stood is not None:
            return proposer._stand(c, c.base, now_s, rng)
        return shipped(c, now_s, rng, alive, codec)

    patch.setattr(proposer, "wake", wake)


@bug(
    ModelCheck(OVERTAKEN_RECALL, "S3"),
    RandomSchedules("3"),
    Directed(scenarios.h6_a_recall_knows_its_own_vacancy),
)
def each_attempt_has_a_new_claim(patch: Patch) -> None:
    shipped = proposer._new_ballot

    def new_ballot(c: Proposer, rng: Randomness) -> Proposer:
        c = shipped(c, rng)
        return c._replace(order=c.order._replace(claim=rng.id())) if c.attempts > 1 else c

    patch.setattr(proposer, "_new_ballot", new_ballot)


@bug(
    ModelCheck(TWO_ELECTIONS, "S3"),
    RandomSchedules("5"),
    Directed(scenarios.h6_an_election_takes_effect_once),
)
def a_pending_proposal_is_forgotten(patch: Patch) -> None:
    patch.setattr(verdicts, "pending_terms", lambda c: None)


@bug(RandomSchedules("5"))
def an_overtaken_candidate_goes_on(patch: Patch) -> None:
    def has_lost_its_term(c: Proposer, current: Tenure) -> bool:
        return c.pending is not None and current.is_vacant and c.order.purpose is Purpose.ELECT

    patch.setattr(verdicts, "has_lost_its_term", has_lost_its_term)


@bug(RandomSchedules("3"))
def a_recall_takes_any_later_holder_for_its_success(patch: Patch) -> None:
    shipped = verdicts.verdict

    def evaluate(c: Proposer, current: Tenure) -> Verdict | None:
        is_next = c.pending is not None and current.holder and current.term == c.pending[0] + 1
        return Verdict.RECALLED if is_next and c.order.purpose is Purpose.RECALL else shipped(c, current)

    patch.setattr(verdicts, "verdict", evaluate)


@bug(ModelCheck(UNDONE, "S3"), Directed(scenarios.h6_an_election_takes_effect_once))
def an_ended_term_is_anothers_whatever_its_claim_is(patch: Patch) -> None:
    """A candidate whose own term has ended goes on as if it had never had it."""
    shipped = verdicts.has_lost_its_term

    def has_lost_its_term(c: Proposer, current: Tenure) -> bool:
        return shipped(c, current._replace(after=b"somebody") if current.after else current)

    patch.setattr(verdicts, "has_lost_its_term", has_lost_its_term)


@bug(ModelCheck(TAKEN_TERM, "S3"), RandomSchedules("3"))
def the_lowest_pending_term_is_ones_own_whatever_its_claim_is(patch: Patch) -> None:
    shipped = verdicts.verdict

    def evaluate(c: Proposer, current: Tenure) -> Verdict | None:
        is_own = c.pending is not None and current.term == c.pending[0]
        taken = current._replace(claim=c.order.claim, holder=current.holder and c.order.node)
        return shipped(c, taken if is_own else current)

    patch.setattr(verdicts, "verdict", evaluate)


@bug(ModelCheck(OUTLIVED, "S3", assume=NOT_READS), Directed(scenarios.h3_a_no_from_above_proves_nothing))
def a_pending_proposal_is_forgotten_in_a_read(patch: Patch) -> None:
    shipped = proposer._after_read

    def after_read(c: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
        step = shipped(c._replace(pending=None), now_s, rng)
        return Step(step.state._replace(pending=c.pending), step.send)

    patch.setattr(proposer, "_after_read", after_read)


@bug(ModelCheck(UNDONE, "S3"), RandomSchedules("5"), Directed(scenarios.h6_an_election_takes_effect_once))
def a_pending_proposal_binds_nothing(patch: Patch) -> None:
    """An operation proposes again, whatever happened since its first proposal."""
    shipped = verdicts.verdict
    patch.setattr(verdicts, "verdict", lambda c, current: shipped(c._replace(pending=None), current))


def _give_up(patch: Patch, verdict: Verdict) -> None:
    shipped = proposer.give_up

    def give_up(c: Proposer) -> Step[Proposer]:
        step = shipped(c)
        outcome = step.state.outcome
        if c.outcome is not None or outcome is None or outcome.verdict is not Verdict.UNKNOWN:
            return step
        seen = max((state.tenure for _, state in c.states), key=lambda t: t.term, default=VACANT)
        return Step(
            step.state._replace(outcome=outcome._replace(verdict=verdict, tenure=seen, may_take_effect=False))
        )

    patch.setattr(proposer, "give_up", give_up)


@bug(RandomSchedules("4"))
def a_time_out_is_reported_as_lost(patch: Patch) -> None:
    _give_up(patch, Verdict.LOST)


@bug(RandomSchedules("4"))
def a_time_out_is_reported_as_no_quorum(patch: Patch) -> None:
    _give_up(patch, Verdict.NO_QUORUM)


@bug(RandomSchedules("4"))
def a_proposal_is_announced_as_chosen(patch: Patch) -> None:
    shipped = proposer.give_up

    def give_up(c: Proposer) -> Step[Proposer]:
        step = shipped(c)
        outcome = step.state.outcome
        if c.phase is not OperationPhase.ACCEPT or outcome is None or c.proposal is None:
            return step
        return Step(step.state._replace(outcome=outcome._replace(chosen=Chosen(c.ballot, c.proposal))))

    patch.setattr(proposer, "give_up", give_up)


@bug(RandomSchedules("4"))
def ballots_are_named_after_the_node(patch: Patch) -> None:
    """The proposer id of a ballot is the node's name, so two operations of one node share ballots."""
    shipped = proposer._new_ballot

    def new_ballot(c: Proposer, rng: Randomness) -> Proposer:
        c = shipped(c, rng)
        return c._replace(ballot=c.ballot._replace(proposer=c.order.node.encode().ljust(ID_BYTES, b"-")))

    patch.setattr(proposer, "_new_ballot", new_ballot)
