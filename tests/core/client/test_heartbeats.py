"""Which answers to a heartbeat count towards a quorum."""

import pytest

from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.client.heartbeats import HeartbeatSender
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.rollback import ROLLED_BACK, serials_for
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.wire import codec

VOTERS = {node: f"voter-{node}".encode() for node in ("n1", "n2", "n3")}
RECORD = first_record(
    b"polity-1", [Enrolled(voter, node) for node, voter in VOTERS.items()], QuorumRule(500_000, 1)
)
A, B = m.RunningLease("a", "n1", 1, 2000), m.RunningLease("b", "n1", 3, 2000)


class Link:
    def __init__(self):
        self.is_open, self.sent, self.answers = True, [], []

    def ask(self, data, nodes):
        self.sent.append(codec.decode_with_serials(data))
        return len(self.sent)

    def wait(self, timeout_s):
        pass

    def next(self):
        return self.answers.pop(0) if self.answers else None


class HolderState:
    def __init__(self):
        self.links, self.serials = [], {}
        self.sender = HeartbeatSender(self._connect, SystemRandomness(), self._learn)
        self.send()

    def _connect(self):
        self.links.append(Link())
        return self.links[-1]

    def _learn(self, new):
        self.serials = self.serials | new
        return self.serials

    def send(self):
        self.heartbeat = self.sender.send(RECORD, [A, B])

    def hear(self, node, data, *, ago=0):
        self.links[-1].answers.append((len(self.links[-1].sent) - ago, node, data))
        self.sender.listen(self.heartbeat, 0)

    def answer(self, node, verdicts=b"\1\1", **changes):
        reply = m.BeatReply(self.heartbeat.message.attempt, VOTERS[node], RECORD.polity, 1, verdicts, 5)
        self.hear(node, codec.encode(reply._replace(**changes)))


@pytest.fixture
def holder():
    return HolderState()


def test_each_lease_needs_a_quorum_of_its_own(holder):
    holder.answer("n1")
    holder.answer("n1")
    assert (holder.heartbeat.kept(), holder.heartbeat.silent) == ([], {"n2", "n3"})
    holder.answer("n2", b"\0\1")
    assert holder.heartbeat.kept() == [B]
    holder.answer("n3", b"\1\0")
    assert (holder.heartbeat.kept(), holder.heartbeat.silent) == ([A, B], set())


@pytest.mark.parametrize(
    "changes",
    [
        {"attempt": b"attempt0"},
        {"polity": b"polity-2"},
        {"epoch": 3},
        {"voter": b"stranger"},
        {"voter": VOTERS["n3"]},
        {"kept": b"\1"},
        {"kept": b"\1\1\1"},
    ],
    ids=str,
)
def test_an_answer_that_does_not_match_the_heartbeat_does_not_count(holder, changes):
    holder.answer("n1")
    holder.answer("n2", **changes)
    assert (holder.heartbeat.kept(), holder.heartbeat.silent) == ([], {"n3"})


@pytest.mark.parametrize("data", [None, b"", b"nonsense"])
def test_a_node_that_cannot_answer_is_not_awaited(holder, data):
    holder.hear("n2", data)
    assert (holder.heartbeat.has_quorum, holder.heartbeat.silent) == (False, {"n1", "n3"})


def test_the_answer_to_an_earlier_heartbeat_is_ignored(holder):
    holder.send()
    holder.hear("n2", None, ago=1)
    assert holder.heartbeat.silent == set(VOTERS)


def test_a_voter_whose_serial_number_decreased_no_longer_counts(holder):
    for serial, kept in (5, [A, B]), (4, []), (6, []):
        holder.answer("n1")
        holder.answer("n2", serial=serial)
        assert holder.heartbeat.kept() == kept
        holder.send()
    assert holder.serials["n2", VOTERS["n2"]] == ROLLED_BACK
    assert list(serials_for(("n1", VOTERS["n1"]), holder.links[0].sent[-1][1])) == [5]


def test_a_closed_link_ends_the_wait_and_is_replaced(holder):
    holder.links[0].is_open = False
    holder.sender.listen(holder.heartbeat, 0)
    assert not holder.heartbeat.silent
    holder.send()
    assert [len(link.sent) for link in holder.links] == [1, 1]
