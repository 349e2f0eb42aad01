"""Agents and hooks on real Serf agents: on the same node, stopped under load, and with invalid messages."""

import random
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import msgpack
import pytest

from polity_cli.api import Polity
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.wire import codec
from polity_cli.devcluster import DevCluster
from polity_cli.serf.types import Done, Response
from tests.real.cluster.commands import OK, ask, bootstrapped, dump_all, wait_until_all_know
from tests.support.agents import end, polity_agent
from tests.support.clusters import ClusterFactory

ATTEMPT = b"attempt1"
POLITY = b"pol-ity1"


# Several voter processes on one node


@pytest.mark.alone
@pytest.mark.slow
def test_hook_and_agent_of_a_node_are_one_voter(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="hook"))
    with ExitStack() as stack:
        agents = [stack.enter_context(polity_agent(node)) for node in nodes.nodes]
        for number in range(5):
            holder = nodes.nodes[number % 3]
            won = ask(holder, "elect", "leader")
            assert (won.code, won.data["holder"], won.data["term"]) == (OK, holder.name, 2 * number + 1), won
            assert won.data["votes"]["population"] == 3
            recalled = ask(holder, "recall", "leader")
            assert (recalled.code, recalled.data["term"]) == (OK, 2 * number + 2), recalled
        for agent in agents:
            code, stderr = end(agent)
            assert code == 0, stderr
            assert "the Serf agent rejected a reply" not in stderr, "late replies must not be logged"
    rows = ask(nodes["n1"], "voters").data["voters"]
    assert [(row["node"], row["enrolled"], row["answers"]) for row in rows] == [
        (node.name, True, True) for node in nodes.nodes
    ]


# Disconnecting from Serf


@pytest.mark.release
@pytest.mark.alone
def test_stopping_an_agent_during_many_queries_does_not_crash_serf(cluster: ClusterFactory) -> None:
    """Serf panics if a streaming client disconnects at the wrong moment; see
    `core/transport/subscription.py`.
    """
    nodes = bootstrapped(cluster(3, voters="hook"))
    node, pid = nodes["n1"], nodes["n1"].serf_pid
    with many_queries(nodes):
        for number in range(12):
            with polity_agent(node) as agent:
                code, stderr = end(agent)
                assert code == 0, stderr
            assert node.serf_pid == pid, f"round {number}: {node.log_tail(40)}"
    assert "panic" not in node.serf_log.read_text()
    nodes.wait_for(lambda: ask(node, "elect", "afterwards").code == OK, 60, "Serf to finish the queries")


@pytest.mark.release
@pytest.mark.alone
def test_closing_the_library_during_many_queries_does_not_crash_serf(
    cluster: ClusterFactory,
) -> None:
    nodes = bootstrapped(cluster(3, voters="hook"))
    node, pid = nodes["n1"], nodes["n1"].serf_pid
    with many_queries(nodes):
        for number in range(12):
            with Polity.connect(node.rpc_addr, state_dir=str(node.state_dir)):
                pass
            assert node.serf_pid == pid, f"round {number}: {node.log_tail(40)}"


@contextmanager
def many_queries(nodes: DevCluster, *, senders: int = 3) -> Iterator[None]:
    """Keeps `senders` queries under way at n1, and no more: behind a backlog, a safe disconnect gives up."""
    stop = threading.Event()

    def send() -> None:
        payload = codec.encode(m.Fetch(ATTEMPT, b"", 0))
        with nodes["n1"].serf() as serf:
            while not stop.is_set():
                answers = serf.query("polity", payload, filter_nodes=["n1"], timeout_s=20.0)
                answers.next(20.0)
                answers.stop()

    threads = [threading.Thread(target=send) for _ in range(senders)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


# Invalid messages


def garbage(rng: random.Random) -> list[bytes]:
    """Payloads that voters must ignore."""
    read = m.Read(ATTEMPT, POLITY, 1, "leader")
    reply = m.Refusal(ATTEMPT, b"voter--1", POLITY, 1, b"", m.BEHIND)
    fixed = [
        b"",
        b"\n",
        b"deploy web 1.2.3",
        b'{"Event": "query"}',
        msgpack.packb({"version": 1}),
        msgpack.packb([codec.VERSION + 1, 1, ATTEMPT, POLITY, 1, "leader"]),  # a later version
        msgpack.packb([codec.VERSION - 1, 1, ATTEMPT, POLITY, 1, "leader"]),  # an earlier version
        msgpack.packb([codec.VERSION, 99, ATTEMPT]),
        msgpack.packb([codec.VERSION, 1]),
        msgpack.packb([codec.VERSION, 1, ATTEMPT, POLITY, 1, "leader", "one field more"]),
        msgpack.packb([codec.VERSION, 1, ATTEMPT, POLITY, -1, "leader"]),
        msgpack.packb([True, 1, ATTEMPT, POLITY, 1, "leader"]),
        b"\xdd\xff\xff\xff\xff",  # an array of four thousand million items
        b"\x91" * 500,
        codec.encode(read)[:-3],
        codec.encode(read) + b"more",
        codec.encode(reply),
    ]
    return fixed + [rng.randbytes(rng.randrange(1, 400)) for _ in range(14)]


@pytest.mark.slow
def test_invalid_messages_are_ignored_and_rarely_logged(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    assert ask(nodes["n1"], "elect", "leader").code == OK
    wait_until_all_know(nodes, "leader", 1)
    before = dump_all(nodes)
    pids = [node.voter_pid for node in nodes.nodes]
    answers: list[Response] = []
    with nodes["n2"].serf() as serf:
        for payload in garbage(random.Random(1)):
            asked = serf.query("polity", payload, timeout_s=0.25)
            if len(payload) < 400:
                serf.event("polity", payload)
            while not isinstance(record := asked.next(10), Done):
                if isinstance(record, Response):
                    answers.append(record)
    assert answers == []
    assert [node.voter_pid for node in nodes.nodes] == pids
    assert dump_all(nodes) == before
    for node in nodes.nodes:
        lines = node.voter_log.read_text().splitlines()
        assert "ignored a malformed message" in "\n".join(lines)
        assert len(lines) < 12, lines
        assert all(len(line) < 300 for line in lines), lines
    assert ask(nodes["n3"], "who", "leader").data["holder"] == "n1"


@pytest.mark.slow
def test_valid_messages_from_other_clusters_and_epochs_change_nothing(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    assert ask(nodes["n1"], "elect", "leader").code == OK
    wait_until_all_know(nodes, "leader", 1)
    before = dump_all(nodes)
    mine = bytes.fromhex(ask(nodes["n1"], "voters").data["polity"])
    ballot = ZERO._replace(round=2**62, proposer=ATTEMPT)
    usurper = VACANT.filled_by("n9", ATTEMPT)
    refused: list[tuple[m.Query, int]] = [
        (m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot), m.OTHER_POLITY),
        (m.Accept(ATTEMPT, POLITY, 1, "leader", ballot, usurper), m.OTHER_POLITY),
        (m.Prepare(ATTEMPT, mine, 2, "leader", ballot), m.BEHIND),
        (m.Prepare(ATTEMPT, mine, 0, "leader", ballot), m.OLD_EPOCH),
        (m.Prepare(ATTEMPT, mine, 1, "leader", ballot), m.UNUSABLE),
        (m.Prepare(ATTEMPT, b"", 0, "", Ballot(9, ATTEMPT)), m.BOOTSTRAPPED),
        (m.Stand(ATTEMPT, mine, 1, "", ZERO, VACANT, usurper, Ballot(9, ATTEMPT)), m.UNUSABLE),
    ]
    with nodes["n2"].serf() as serf:
        for query, reason in refused:
            asked = serf.query("polity", codec.encode(query), timeout_s=0.6)
            seen = {}
            while not isinstance(record := asked.next(10), Done):
                if isinstance(record, Response):
                    seen[record.node] = codec.decode_reply(record.payload)
            assert seen, query
            assert all(isinstance(r, m.Refusal) and r.reason == reason for r in seen.values()), (query, seen)
        serf.event("polity", codec.encode(m.Announce(POLITY, 1, "leader", ballot, usurper)))
        serf.event("polity", codec.encode(m.Announce(mine, 2, "leader", ballot, usurper)))
        serf.event("polity", codec.encode(m.Announce(mine, 1, "leader", ballot, usurper)))
    # Announcements have no reply. Queries that every voter answers arrive after them.
    for node in nodes.nodes:
        assert ask(node, "who", "leader").data["holder"] == "n1"
    assert dump_all(nodes) == before
