"""Bugs in what a voter does with a message."""

import pytest

from polity_cli.core.consensus import acceptor, proposer, tally
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Randomness, Step
from polity_cli.core.consensus.messages import Register, Stand, State
from polity_cli.core.consensus.operation import Proposer
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.model.operations.small_cases import (
    ELECTION_AND_RECALL,
    LOWER_BALLOT,
    ONE_ELECTION,
    ONE_EMPTY_VOTER,
    OUTLIVED,
    REPLAYED,
    TWO_ELECTIONS,
)
from tests.proofs.model.operations.transitions import NOT_MESSAGES
from tests.proofs.planted_bugs.checks import Directed, ModelCheck, RandomSchedules
from tests.proofs.planted_bugs.registry import bug, harmless
from tests.proofs.simulation import scenarios
from tests.proofs.simulator.memory_ledger import MemoryTransaction

Patch = pytest.MonkeyPatch


def _stand_with(
    patch: Patch,
    *,
    replay_is_bound: bool = True,
    vote_is_bound: bool = True,
    vote_raises: bool = True,
    promises: bool = True,
) -> None:
    """Replace a voter's `_stand` by one without some of its conditions."""

    def stand(register: Register, message: Stand) -> Register:
        base, vacancy, tenure = message.base, message.vacancy, message.tenure
        promised = register.promised
        if base >= promised or not replay_is_bound:
            register = register._replace(promised=max(base, promised), accepted=base, tenure=vacancy)
        if acceptor.is_no(register, base, message.ballot):
            return register
        if register.accepted == base and (register.promised <= base.fast or not vote_is_bound):
            promised = max(base.fast, register.promised) if vote_raises else register.promised
            register = register._replace(promised=promised, accepted=base.fast, tenure=tenure)
        return acceptor._promise(register, message.ballot) if promises else register

    patch.setattr(acceptor, "_stand", stand)


@bug(ModelCheck(LOWER_BALLOT, "S3"), Directed(scenarios.h3_a_vote_promises_the_ballot_too))
def a_stand_promises_nothing(patch: Patch) -> None:
    _stand_with(patch, promises=False)


@bug(
    ModelCheck(REPLAYED, "S1: a voter accepted", assume=NOT_MESSAGES),
    Directed(scenarios.h1_a_late_copy_of_the_base_does_not_undo_a_vote),
)
def a_late_copy_of_the_base_undoes_a_vote(patch: Patch) -> None:
    """A vote raises no promise, and a ballot at or below that of the base is neither refused nor avoided."""
    _stand_with(patch, vote_raises=False)
    patch.setattr(acceptor, "_refusal", lambda *_: 0)
    shipped = proposer._stand

    def stand(c: Proposer, base: Chosen, now_s: float, rng: Randomness) -> Step[Proposer]:
        step = shipped(c, base, now_s, rng)
        if c.order.node != "n0" or not isinstance(step.send[0], Stand):
            return step
        low = Ballot(0, step.state.attempt)
        return Step(step.state._replace(ballot=low), (step.send[0]._replace(ballot=low),))

    patch.setattr(proposer, "_stand", stand)


@bug(ModelCheck(ELECTION_AND_RECALL, "S2", assume=NOT_MESSAGES), RandomSchedules("3"))
def a_vote_ignores_promises(patch: Patch) -> None:
    _stand_with(patch, vote_is_bound=False)


@bug(ModelCheck(TWO_ELECTIONS, "S1: accepted sinks", assume=NOT_MESSAGES), RandomSchedules("4"))
def a_replay_ignores_promises(patch: Patch) -> None:
    _stand_with(patch, replay_is_bound=False)


@bug(ModelCheck(TWO_ELECTIONS, "S1", assume=NOT_MESSAGES), RandomSchedules("5"))
def a_promise_is_lost_in_a_crash(patch: Patch) -> None:
    def save(self: MemoryTransaction, register: Register, reason: str = "") -> None:
        self.register = register._replace(promised=max(self.register.promised, register.accepted))

    patch.setattr(MemoryTransaction, "save", save)


@bug(ModelCheck(TWO_ELECTIONS, "S1: promised sinks", assume=NOT_MESSAGES))
def a_lost_ledger_keeps_its_voter(patch: Patch) -> None:
    """A voter loses its ledger and keeps its id; here that happens whenever a tenure is confirmed to it."""

    def save(self: MemoryTransaction, register: Register, reason: str = "") -> None:
        is_news = register.confirmed_ballot != self.register.confirmed_ballot
        self.register = Register() if is_news else register

    patch.setattr(MemoryTransaction, "save", save)


@bug(ModelCheck(OUTLIVED, "S3"), Directed(scenarios.h3_a_no_from_above_proves_nothing))
def no_without_an_upper_bound(patch: Patch) -> None:
    """A voter answers NO for a tenure above the candidate's ballot: the candidate may have won before."""

    def is_no(reply: State | Register, base: Ballot, ballot: Ballot) -> bool:
        known = reply.confirmed_ballot
        return not reply.confirmed.is_vacant and base < known and reply.accepted <= known

    patch.setattr(acceptor, "is_no", is_no)
    patch.setattr(tally, "is_no", is_no)


@bug(ModelCheck(ONE_EMPTY_VOTER, "S3"), Directed(scenarios.what_is_accepted_outweighs_what_is_confirmed))
def no_although_something_newer_is_accepted(patch: Patch) -> None:
    def is_no(reply: State | Register, base: Ballot, ballot: Ballot) -> bool:
        return not reply.confirmed.is_vacant and base < reply.confirmed_ballot < ballot

    patch.setattr(acceptor, "is_no", is_no)
    patch.setattr(tally, "is_no", is_no)


@bug(ModelCheck(ONE_ELECTION, "L1"), RandomSchedules("5"))
def accept_wants_more_than_the_promise(patch: Patch) -> None:
    """This breaks L1 only: no operation ever succeeds."""

    def accept(register: Register, ballot: Ballot, tenure: Tenure) -> Register:
        if ballot <= register.promised:
            return register
        return register._replace(promised=ballot, accepted=ballot, tenure=tenure)

    patch.setattr(acceptor, "_accept", accept)


@harmless(
    ModelCheck(LOWER_BALLOT, "", assume=NOT_MESSAGES), RandomSchedules("3", 150), RandomSchedules("4", 150)
)
def an_announcement_overrides_a_promise(patch: Patch) -> None:
    """A chosen tenure may be accepted by any voter at any time."""

    def announce(register: Register, news: m.Announce) -> Register:
        if news.ballot > register.confirmed_ballot:
            register = register._replace(confirmed_ballot=news.ballot, confirmed=news.tenure)
        if news.ballot > register.accepted:
            promised = max(register.promised, news.ballot)
            register = register._replace(promised=promised, accepted=news.ballot, tenure=news.tenure)
        return register

    patch.setattr(acceptor, "_announce", announce)
