"""Queries to a quorum, including across epochs, without a network."""

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import survey
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet, first_record
from polity_cli.core.wire import voter_list_codec
from tests.proofs.simulator.network import Seeded
from tests.proofs.simulator.voter_lists import voter_id

POLITY = b"polity-1"
MAJORITY = QuorumPercentage(0.5, 1)


def listed_voters(*numbers):
    return tuple(Enrolled(voter_id(number), f"n{number}") for number in numbers)


RECORD = first_record(POLITY, listed_voters(1, 2, 3), MAJORITY)
JOINT = RECORD.joint_with(VoterSet(listed_voters(1, 2, 3, 4, 5), MAJORITY))
EVERYBODY = frozenset(voter_id(number) for number in range(1, 6))


class Asker:
    """A survey of roles, and the messages of its latest step."""

    def __init__(self, alive=EVERYBODY):
        self.rng = Seeded(1)
        self.take(
            survey.start(
                lambda head: m.ListRoles(*head, ""),
                m.RoleList,
                RECORD,
                alive=alive,
                now_s=0.0,
                rng=self.rng,
            )
        )

    def take(self, step):
        self.s, self.sent = step.state, step.send

    def on_reply(self, number, reply, node=None):
        self.take(survey.on_reply(self.s, node or f"n{number}", reply, 0.1, self.rng, voter_list_codec))

    def answer(self, number, node=None):
        head = (self.s.attempt, voter_id(number), POLITY, self.s.voter_list.epoch)
        self.on_reply(number, m.RoleList(*head, (f"role-{number}",), False), node)

    def refuse(self, number, reason, record):
        digest = voter_list_codec.digest(voter_list_codec.encode_record(record))
        head = (self.s.attempt, voter_id(number), POLITY, record.epoch)
        self.on_reply(number, m.Refusal(*head, digest, reason))

    def wake(self, alive=EVERYBODY):
        self.take(survey.wake(self.s, self.s.wake_at_s, self.rng, alive))


def test_a_survey_ends_with_the_answers_of_a_quorum():
    asker = Asker()
    asker.answer(1)
    asker.answer(1)
    asker.answer(2, node="n3")
    assert asker.s.outcome is None, "one voter twice, and one on another node"
    asker.answer(3)
    assert asker.s.outcome.is_quorum
    assert [answer.roles for answer in asker.s.outcome.answers] == [("role-1",), ("role-3",)]


@pytest.mark.parametrize(("alive", "ends"), [(EVERYBODY, False), (frozenset({voter_id(1)}), True)])
def test_a_survey_ends_without_a_quorum_only_if_too_few_voters_are_alive(alive, ends):
    asker = Asker()
    first = asker.sent
    asker.wake(alive)
    assert asker.sent == first
    asker.wake(alive)
    assert (asker.s.outcome is not None) == ends
    assert not ends or not asker.s.outcome.is_quorum


def test_a_voter_that_lacks_the_voter_list_gets_it_once_in_each_wait():
    asker = Asker()
    for _ in range(2):
        asker.refuse(1, m.BEHIND, RECORD)
        assert [type(message) for message in asker.sent] == [m.Offer, m.ListRoles]
        asker.refuse(2, m.BEHIND, RECORD)
        assert asker.sent == ()
        asker.wake()


def test_a_survey_restarts_in_a_newer_epoch():
    asker = Asker()
    asker.answer(1)
    asker.refuse(2, m.OLD_EPOCH, JOINT)
    (fetch,) = asker.sent
    data = voter_list_codec.encode_record(JOINT)
    head = (fetch.attempt, voter_id(2), POLITY, JOINT.epoch)
    asker.on_reply(2, m.Page(*head, fetch.digest, 0, 1, data))
    assert (asker.s.voter_list, asker.s.answers) == (JOINT, ())
    for number in (1, 2):
        asker.answer(number)
    assert asker.s.outcome is None, "a joint quorum takes three of the five new voters"
    asker.answer(5)
    assert asker.s.outcome.is_quorum
