"""Which of Serf's queries a node answers while it has no tag."""

from contextlib import closing

import pytest

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.voter.events import Voter
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.serf.types import QueryEvent, UserEvent
from tests.core.voter.voters import ATTEMPT, POLITY
from tests.support.ledgers import ballot, open_ledger

OTHERS = [Enrolled(b"voter--%d" % number, f"m{number}") for number in range(3)]
PREPARE = m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(5))


class Node:
    def __init__(self, ledger):
        self.ledger, self.behind = ledger, []
        self.voter = Voter(ledger, "polity", on_behind=lambda: self.behind.append(True))

    def answers(self, message, has_tag=False):
        sent = []
        event = QueryEvent(1, "polity", 1, codec.encode(message))
        self.voter.take(event, lambda number, data: sent.append(data), lambda: has_tag)
        return bool(sent)

    def answers_offer(self, voters):
        record = first_record(POLITY, voters, SimpleMajority)
        return self.answers(*epochs.offers(ATTEMPT, record, voter_list_codec, chosen=True))


@pytest.fixture
def node(path):
    with closing(open_ledger(path)) as ledger:
        yield Node(ledger)


@pytest.mark.parametrize(
    "message",
    [
        PREPARE,
        PREPARE._replace(polity=b"polity-2", epoch=3),
        m.Renew(ATTEMPT, POLITY, 1, "leader", "m1", 1, 10),
        m.Fetch(ATTEMPT, b"", 0),
        m.AskQueue(ATTEMPT, POLITY, "leader"),
    ],
    ids=["prepare", "other polity", "renew", "roll call", "queue"],
)
def test_a_message_for_the_voters_is_neither_saved_nor_answered(node, message):
    assert not node.answers_offer(OTHERS)
    before = node.ledger.me()
    assert before.epoch == 1
    assert not node.answers(message)
    assert (node.ledger.me(), node.behind) == (before, [])
    assert node.answers(message, has_tag=True)


def test_a_bootstrap_and_a_query_about_local_commands_are_answered(node):
    node.answers_offer(OTHERS)
    assert node.answers(m.Prepare(ATTEMPT, m.NO_POLITY, 0, VOTER_LIST, ballot(5)))
    assert node.answers(m.AskEnd(ATTEMPT, "n1", "leader"))
    assert not node.behind


def test_a_node_that_lacks_the_voter_list_answers_because_it_may_be_a_voter(node):
    assert node.answers(PREPARE)
    node.answers_offer(OTHERS)
    assert node.answers(PREPARE._replace(epoch=2))
    assert len(node.behind) == 2


def test_a_node_in_the_voter_set_votes_without_the_tag(node):
    assert node.answers_offer([*OTHERS, Enrolled(node.ledger.me().voter, "n1")])
    assert node.answers(PREPARE)


def test_announcements_are_saved(node):
    node.answers_offer(OTHERS)
    news = m.Announce(POLITY, 1, "leader", ballot(5), VACANT._replace(term=2))
    node.voter.take(UserEvent("polity", 1, codec.encode(news), False), print, lambda: False)
    assert node.ledger.register("leader").confirmed.term == 2
