"""The voter of a long-running process: which events it answers, counts and logs."""

import logging
import sqlite3
from contextlib import closing

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.voter import handler
from polity_cli.core.voter.events import Voter
from polity_cli.core.wire import codec
from polity_cli.errors import LedgerError, SerfRequestError, SerfTimeout, SerfUnreachable
from polity_cli.serf.types import MemberEvent, QueryEvent, UserEvent
from tests.core.voter.voters import ATTEMPT, POLITY, bootstrap_cluster
from tests.support.ledgers import ballot, open_ledger

PREPARE = codec.encode(m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(5)))
QUERY = QueryEvent(7, "polity", 1, PREPARE)


@pytest.fixture
def ledger(path):
    made = open_ledger(path)
    bootstrap_cluster(made)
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
def test_malformed_messages_and_ledger_failures_are_counted_and_logged_with_backoff(ledger, caplog, name):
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
        ["the Serf agent rejected a reply: response exceeds limit", "no answer"],
        0,
    )


def prepare(role, number=5):
    return codec.encode(m.Prepare(ATTEMPT, POLITY, 1, role, ballot(number)))


def test_a_batch_takes_one_commit_and_gets_the_same_answers_as_single_messages(ledger, path):
    statements, changed, before = [], [], ledger.me().serial
    ledger._db._connection.set_trace_callback(statements.append)
    voter = Voter(ledger, "polity", on_change=lambda key: changed.append(statements.count("COMMIT")))
    accept = codec.encode(m.Accept(ATTEMPT, POLITY, 1, "a", ballot(7), VACANT.filled_by("n1", b"claim--1")))
    answers = voter.answer_all([prepare("a", 7), prepare("a", 6), prepare("b"), accept], 650)
    states = [codec.decode_reply(answer) for answer in answers]
    assert [state.promised for state in states] == [ballot(7), ballot(7), ballot(5), ballot(7)]
    assert (statements.count("COMMIT"), changed) == (1, [1])
    with closing(open_ledger(path)) as other:
        assert {state.serial for state in states} == {other.me().serial} != {before}
        assert other.register("a").tenure.holder == "n1"
    assert codec.decode_reply(voter.answer(prepare("c"))).serial > states[0].serial


def test_a_group_whose_commit_fails_gets_no_answer_and_changes_nothing(ledger):
    def refuse_commits(action, statement, *_):
        return sqlite3.SQLITE_DENY if (action, statement) == (sqlite3.SQLITE_TRANSACTION, "COMMIT") else 0

    ledger._db._connection.set_authorizer(refuse_commits)
    assert Voter(ledger, "polity").answer_all([prepare("a"), prepare("b")], 650) == [None, None]
    assert ledger.roles() == []


def test_a_malformed_message_does_not_affect_the_rest_of_its_batch(ledger):
    answers = Voter(ledger, "polity").answer_all([prepare("a"), b"noise", prepare("b")], 650)
    assert ([answer is not None for answer in answers], ledger.roles()) == ([True, False, True], ["a", "b"])


def test_a_group_stops_when_sqlite_has_rolled_it_back(ledger):
    def write_after_a_roll_back():
        with ledger.group():
            ledger._db._connection.execute("ROLLBACK")  # as on a full disk
            handler.answer(ledger, prepare("a"))

    with pytest.raises(LedgerError):
        write_after_a_roll_back()
    assert ledger.roles() == []


def test_a_message_about_many_roles_sees_each_change_before_it(ledger):
    many = codec.encode(m.PrepareMany(ATTEMPT, POLITY, 1, ballot(5), ("a",)))
    answers = Voter(ledger, "polity").answer_all([many, prepare("a", 9), many], 650)
    assert codec.decode_reply(answers[2]).registers[0][1].promised == ballot(9)
