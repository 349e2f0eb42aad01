"""The voter of a long-running process: which events it answers, counts and logs."""

import logging

import pytest

from polity_cli.consensus import messages as m
from polity_cli.errors import SerfRequestError, SerfTimeout, SerfUnreachable
from polity_cli.serf.types import MemberEvent, QueryEvent, UserEvent
from polity_cli.voter.events import Voter
from polity_cli.wire import codec
from tests.support.ledgers import ballot, open_ledger
from tests.voter.voters import ATTEMPT, POLITY, found

PREPARE = codec.encode(m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(5)))
QUERY = QueryEvent(7, "polity", 1, PREPARE)


@pytest.fixture
def ledger(path):
    made = open_ledger(path)
    found(made)
    yield made
    made.close()


def replies(voter, *events):
    sent = []
    for event in events:
        voter.take(event, lambda number, data: sent.append((number, codec.decode_reply(data).promised)))
    return sent


def test_only_events_of_the_namespace_are_handled_and_only_queries_answered(ledger, caplog):
    voter = Voter(ledger, "polity")
    assert replies(voter, QUERY._replace(name="deploy"), MemberEvent("member-join", ())) == []
    assert ledger.roles() == []
    assert replies(voter, UserEvent("polity", 1, PREPARE, False)) == []
    assert ledger.roles() == ["leader"]
    assert replies(voter, QUERY) == [(7, ballot(5))]
    assert (voter.answered, caplog.messages) == (1, [])


@pytest.mark.parametrize("name", ["polity", "a-program"])
def test_malformed_messages_and_a_failing_ledger_are_counted_and_logged_ever_more_rarely(
    ledger, caplog, name
):
    voter = Voter(ledger, "polity", logger=logging.getLogger(name))
    ledger.close()
    assert replies(voter, *[QUERY._replace(payload=b"nonsense")] * 3, *[QUERY] * 4) == []
    assert (voter.answered, voter.garbled, voter.failed) == (0, 3, 4)
    assert [
        (source, level, text.partition(" so far")[0]) for source, level, text in caplog.record_tuples
    ] == [
        *((name, logging.WARNING, f"ignored a malformed message ({count}") for count in (1, 2)),
        *((name, logging.ERROR, f"did not answer a message ({count}") for count in (1, 2, 4)),
    ]


def test_a_reply_that_serf_does_not_take_is_logged_unless_it_is_only_late(ledger, caplog):
    voter = Voter(ledger, "polity")

    def refuse(error):
        def respond(*_):
            raise error

        voter.take(QUERY, respond)

    for late in ("response already sent", "response is past the deadline", "No pending queries matching ID"):
        refuse(SerfRequestError(late))
    refuse(SerfRequestError("response exceeds limit"))
    refuse(SerfTimeout("no answer"))
    with pytest.raises(SerfUnreachable):  # the caller connects again
        refuse(SerfUnreachable("gone"))
    assert (caplog.messages, voter.answered) == (
        ["serf refused an answer: response exceeds limit", "no answer"],
        0,
    )
