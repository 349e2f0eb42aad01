"""The transport by Serf queries, with an agent that the tests control."""

import threading
from typing import Any

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.rollback import SERIAL_ENTRY_BYTES
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport import serf_queries
from polity_cli.core.transport.port import Received
from polity_cli.core.transport.serf_queries import RELAY_FACTOR, SerfNetwork
from polity_cli.core.wire import codec
from polity_cli.serf.types import Done
from polity_cli.system.locks import is_locked
from tests.core.transport.serf_agent import ATTEMPT, POLITY, Agent, Asked
from tests.proofs.simulator.source import replace_source

STAND = m.Stand(
    ATTEMPT, POLITY, 1, "leader", ZERO, VACANT, VACANT.filled_by("n1", b"claim-01"), Ballot(1, ATTEMPT)
)
PREPARE = m.Prepare(ATTEMPT, POLITY, 1, "leader", Ballot(1, ATTEMPT))
EVERYBODY: tuple[str, ...] = ()


def network_of(*names: str) -> tuple[Agent, SerfNetwork]:
    agent = Agent(*names)
    network = SerfNetwork(agent, "polity")
    network.members()
    return agent, network


def asked_of(agent: Agent) -> list[tuple[str, ...]]:
    return [query.nodes for query in agent.asked]


def test_a_stand_message_reaches_the_local_voter_after_another_voter_has_answered() -> None:
    agent, network = network_of("n1", "n2", "n3")
    network.ask(STAND, again=False)
    assert asked_of(agent) == [("n2", "n3")]
    assert network.listen(0) is None
    assert len(agent.asked) == 1
    agent.asked[0].answer("n3")
    agent.asked[0].answer("n2")
    for node in ("n3", "n2"):
        heard = network.listen(0)
        assert isinstance(heard, Received)
        assert heard.node == node
    assert asked_of(agent) == [("n2", "n3"), ("n1",)]
    assert agent.asked[1].payload == agent.asked[0].payload == codec.encode(STAND)


def test_an_undecodable_answer_counts_as_the_first_answer_to_a_stand_message() -> None:
    agent, network = network_of("n1", "n2")
    network.ask(STAND, again=False)
    agent.asked[0].answer("n2", b"nonsense")
    assert network.listen(0) is None
    assert network.undecodable == 1
    assert asked_of(agent)[1:] == [("n1",)]


def test_an_answer_to_an_earlier_message_does_not_count_for_the_stand_message() -> None:
    agent, network = network_of("n1", "n2")
    network.ask(PREPARE, again=False)
    network.ask(STAND, again=False)
    agent.asked[0].answer("n2")
    assert network.listen(0) is not None
    assert asked_of(agent) == [EVERYBODY, ("n2",)]


def test_a_repeated_stand_message_goes_to_all_nodes() -> None:
    agent, network = network_of("n1", "n2", "n3")
    network.ask(STAND, again=False)
    network.ask(STAND, again=True)
    assert asked_of(agent) == [("n2", "n3"), EVERYBODY]
    assert [query.relay_factor for query in agent.asked] == [0, RELAY_FACTOR]
    agent.asked[0].answer("n2")
    assert network.listen(0) is not None
    assert len(agent.asked) == 2, "the repeated stand has already reached the own voter"


def test_the_answer_time_is_the_median_of_the_latest_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    agent, network = network_of("n1", "n2", "n3")
    now_s = 100.0
    replace_source(monkeypatch, monotonic=lambda: now_s)

    def answers(query: int, node: str, at_s: float) -> None:
        def wait_any(queries: list[Asked], timeout_s: float) -> Asked | None:
            nonlocal now_s
            now_s = 100.0 + at_s
            return Agent.wait_any(agent, queries, timeout_s)

        monkeypatch.setattr(agent, "wait_any", wait_any)
        agent.asked[query].answer(node)
        assert network.listen(0) is not None

    assert network.answer_s == 0
    network.ask(PREPARE, again=False)
    answers(0, "n1", 0.5)
    assert network.answer_s == 0.5
    network.ask(PREPARE, again=True)
    answers(1, "n2", 0.75)
    answers(0, "n3", 9.0)
    assert network.answer_s == 0.5, "n2 took 0.25 s for the second query"
    answers(1, "n1", 9.5)
    assert network.answer_s == 9.0
    now_s += 60
    for node in ("n1", "n2", "n3"):
        answers(1, node, 70)
    assert network.answer_s == 9.0, "answers that waited during a pause do not count"
    network.ask(PREPARE, again=False)
    for node in ("n1", "n2"):
        answers(2, node, 70.125)
    assert network.answer_s == 0.2, "the gossip tick happened to be near, and the next one will not"


def test_other_messages_go_to_all_nodes() -> None:
    lone, large = network_of("n1"), network_of(*(f"n{i}" for i in range(1, 11)))
    wordy = network_of("n1", *(f"n{i}" + "x" * 120 for i in range(2, 7)))
    for agent, network in (lone, large, wordy):
        network.ask(STAND, again=False)
        assert asked_of(agent) == [EVERYBODY]
    agent, network = network_of("n1", "n2", "n3")
    network.ask(PREPARE, again=False)
    assert asked_of(agent) == [EVERYBODY]


def test_a_candidate_that_is_the_only_voter_alive_does_not_wait_for_others() -> None:
    changes: tuple[dict[str, Any], ...] = ({"tags": {}}, {"status": "failed"})
    for change in changes:
        agent, network = network_of("n1", "n2", "n3")
        agent.nodes[1:] = [node._replace(**change) for node in agent.nodes[1:]]
        network.members()
        network.ask(STAND, again=False)
        assert asked_of(agent) == [EVERYBODY]


def test_every_query_has_serial_numbers() -> None:
    agent, network = network_of("n1", "n2", "n3")
    kept = [bytes([at]) * SERIAL_ENTRY_BYTES for at in range(60)]
    network.addressing.serial_entries = lambda: kept
    network.ask(STAND, again=False)
    agent.asked[0].answer("n2")
    network.listen(0)
    network.ask(PREPARE, again=False)
    assert asked_of(agent) == [("n2", "n3"), ("n1",), EVERYBODY]
    for query in agent.asked:
        message, serial_entries = codec.decode_with_serials(query.payload)
        assert message in (STAND, PREPARE)
        assert len(serial_entries) >= 20 * SERIAL_ENTRY_BYTES
        names = sum(len(name) + 3 for name in query.nodes)
        assert len(query.payload) + names <= codec.QUERY_BYTES


def test_answers_to_a_query_that_has_ended_are_ignored() -> None:
    agent, network = network_of("n1", "n2")
    network.ask(PREPARE, again=False)
    agent.asked[0].records.append(Done())
    assert network.listen(0) is None
    agent.asked[0].answer("n2")
    assert network.listen(0) is None


def test_the_agent_creates_no_lock_file_but_uses_one_that_exists(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(serf_queries, "_leaves_no_file", threading.Event())
    serf_queries.leave_no_lock_file()
    with serf_queries._one_query_at_a_time("a"):
        assert (list(tmp_path.iterdir()), serf_queries._own_threads.locked()) == ([], True)
    (tmp_path / "polity-query-a.lock").touch()
    with serf_queries._one_query_at_a_time("a"):
        assert is_locked(str(tmp_path / "polity-query-a.lock"))
