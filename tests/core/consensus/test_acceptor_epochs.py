"""The acceptor's rules that keep a term from being won again after the voters have changed."""

import pytest

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity, on_entering, receive
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import FORGOTTEN, VACANT, VOTER_LIST, Tenure, marked_claim
from tests.core.consensus.candidates import (
    B1,
    B2,
    B3,
    B4,
    EMPTIED,
    FRESH,
    OTHERS,
    POLITY,
    ROLE,
    THIRD,
    accepted,
)

ATTEMPT = b"attempt1"
DIGEST = b"d" * 16
TOMBSTONE = EMPTIED.forgotten(marked_claim(b"claim-f1", FORGOTTEN))
HORIZON = horizon.at(2, 1000)


def voter(epoch):
    return VoterIdentity(b"voter000", POLITY, epoch, b"e" * 16)


@pytest.mark.parametrize("is_announced", [False, True])
@pytest.mark.parametrize(
    ("epoch", "register", "inherits"),
    [
        (2, FRESH, True),
        (3, accepted(B1, TOMBSTONE), True),
        (3, accepted(B1, EMPTIED), False),
        (1, FRESH, False),
    ],
)
def test_after_the_first_epoch_an_unused_role_inherits_the_membership_promise(
    is_announced, epoch, register, inherits
):
    fields = POLITY, epoch, ROLE, B2, THIRD
    message = m.Announce(*fields) if is_announced else m.Accept(ATTEMPT, *fields)
    after = receive(voter(epoch), register, message, promised=B3).register
    assert (after.promised, after.tenure) == ((B3, register.tenure) if inherits else (B2, THIRD))


def test_a_read_leaves_no_trace_of_an_unused_role():
    assert receive(voter(3), FRESH, m.Read(ATTEMPT, POLITY, 3, ROLE), promised=B3).register == FRESH


def propose_record(epoch, register, ballot, with_horizon=ZERO):
    tenure = Tenure(epoch + 1, DIGEST.hex(), b"claim--1", horizon.packed(with_horizon))
    return receive(
        voter(epoch), register, m.Accept(ATTEMPT, POLITY, epoch, VOTER_LIST, ballot, tenure), [DIGEST]
    )


def test_an_accepted_horizon_is_shown_at_once_and_outlasts_the_next_record():
    register, reply = propose_record(2, FRESH, B3, HORIZON)
    assert reply.confirmed_ballot == HORIZON
    assert horizon.accepted(propose_record(3, register, B4).register) == HORIZON


def test_a_horizon_is_refused_with_a_joint_record_or_unless_it_is_below_the_ballot():
    assert propose_record(3, FRESH, B3, HORIZON).reply.reason == m.UNUSABLE
    assert propose_record(2, FRESH, HORIZON, HORIZON).reply.reason == m.UNUSABLE


@pytest.mark.parametrize(
    ("old", "new", "counts"), [(1, 2, True), (3, 4, True), (2, 3, False), (1, 3, False), (1, 4, False)]
)
def test_a_fast_vote_counts_only_up_to_the_next_joint_epoch(old, new, counts):
    vote = accepted(B1.fast, THIRD, B2)
    assert on_entering(voter(old), new, vote) == (vote if counts else accepted(B1, EMPTIED, B2))


def test_a_fast_vote_is_never_replaced_in_its_own_round():
    register = accepted(ZERO.fast, OTHERS)
    stand = m.Stand(ATTEMPT, POLITY, 1, ROLE, ZERO, VACANT, VACANT.filled_by("n2", b"claim-e2"), B1)
    assert receive(voter(1), register, stand).register.tenure == OTHERS


def test_a_bootstrap_cannot_set_a_horizon():
    assert propose_record(0, FRESH, B3, HORIZON).reply.reason == m.UNUSABLE


def test_an_announced_tombstone_is_accepted_below_the_membership_promise():
    message = m.Announce(POLITY, 3, ROLE, B2, TOMBSTONE)
    assert receive(voter(3), FRESH, message, promised=B3).register.tenure == TOMBSTONE


def test_a_horizon_is_not_confirmed_while_its_record_is_only_proposed():
    register = propose_record(2, FRESH, B3, HORIZON).register
    assert propose_record(2, register, B4, HORIZON).register.confirmed_ballot == ZERO


@pytest.mark.parametrize("epoch", [3, 5])
def test_a_record_is_refused_unless_it_is_for_the_next_epoch(epoch):
    message = m.Accept(ATTEMPT, POLITY, 3, VOTER_LIST, B3, Tenure(epoch, DIGEST.hex(), b"claim--1"))
    assert receive(voter(3), FRESH, message, [DIGEST]).reply.reason == m.UNUSABLE
