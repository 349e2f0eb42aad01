"""The library, on three real agents whose only voters are the `Polity` objects of these tests.

The agents have no event handlers. An agent with handlers can crash when a client that streams events
disconnects, and these clients come and go.
"""

import logging
import os
import queue
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from polity_cli import (
    Election,
    ElectionAborted,
    GuardFailed,
    LostElection,
    NoQuorum,
    OutcomeUnknown,
    Polity,
    QuorumPercentage,
    RoleUnfilled,
    SerfClient,
)
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.consensus.messages import Stand
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.devcluster import DevCluster, DevNode, wait_for
from polity_cli.errors import BadInput, NotFounded, SerfError
from polity_cli.roles.run.run_locks import file_of_role
from polity_cli.serf.types import UserEvent
from polity_cli.system.clock import Deadline
from tests.support.sessions import session_on

TWO_OF_THREE = QuorumPercentage(0.5, 2)
TIMEOUT_S = 20.0

serf = pytest.mark.serf


# Without agents


def test_cancelling_an_election_only_aborts_it() -> None:
    election = Election()
    assert election.running()
    assert not election.aborted
    assert not election.cancel()
    assert not election.cancelled()
    assert not election.done(), "the thread that runs it decides when it is done"
    assert [election.aborted] == [True]


def test_the_voter_uses_a_custom_logger_and_rate_limits_repeats(tmp_path, caplog):
    events = queue.SimpleQueue()
    client = SerfClient()  # not connected
    client.stats = lambda: {"agent": {"name": "n1"}}
    garbage = UserEvent("polity", 1, b"garbage", False)
    with Polity(client, iter(events.get, None), state_dir=str(tmp_path)) as polity:
        events.put(garbage)
        wait_for(lambda: bool(caplog.records), 20, "the first line")
        polity.log = logging.getLogger("program")
        for event in [garbage] * 10 + [None]:
            events.put(event)
        polity._voter.join(20)
    assert [record.name for record in caplog.records] == ["polity"] + ["program"] * 4


def test_the_voter_removes_the_file_of_an_unused_role(tmp_path):
    client = SerfClient()  # not connected
    client.stats = lambda: {"agent": {"name": "n1"}}
    path = Path(file_of_role(str(tmp_path), "polity", "n1", "job", "run"))
    path.touch()
    os.utime(path, (0, 0))
    with Polity(client, [UserEvent("other", 1, b"", False)], state_dir=str(tmp_path)):
        wait_for(lambda: not path.exists(), 20, "the file to go")


# With agents


@pytest.fixture(scope="module")
def cluster() -> Iterator[DevCluster]:
    """Three agents with the voters' tag, but without voters."""
    with DevCluster(3, voters="none", serf_config={"tags": {"polity": "voter"}}) as made:
        yield made


@pytest.fixture(autouse=True)
def own_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SERF_RPC_ADDR", "SERF_RPC_AUTH", "POLITY_STATE_DIR", "POLITY_NAMESPACE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("POLITY_CONFIG", "/dev/null")


def connect(node: DevNode, **options: object) -> Polity:
    return Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), **options)


@pytest.fixture
def voters(cluster: DevCluster) -> Iterator[list[Polity]]:
    """`Polity` objects that vote on n1, n2 and n3, for a polity with a quorum of two.

    The first two connect by themselves. The third gets a client and its stream of events.
    """
    first, second, third = cluster.nodes
    with ExitStack() as stack:
        polities = [stack.enter_context(connect(node)) for node in (first, second)]
        client = stack.enter_context(SerfClient.connect(third.rpc_addr))
        events = client.stream(["query:polity", "user:polity"])
        polities.append(stack.enter_context(Polity(client, events, state_dir=str(third.state_dir))))
        stack.callback(events.stop)
        with session_on(first) as session:
            bootstrap_cluster(session, rule=TWO_OF_THREE, deadline=Deadline(TIMEOUT_S))
        yield polities


@serf
@pytest.mark.slow
def test_a_query_before_the_bootstrap_is_an_error(cluster: DevCluster) -> None:
    with connect(cluster["n1"]) as polity, pytest.raises((NotFounded, NoQuorum)) as caught:
        polity.query_role("anything", timeout_s=3.0)
    assert caught.value.hint


@serf
def test_an_election_returns_the_tenure_and_every_node_sees_the_same_holder(voters: list[Polity]) -> None:
    first, second, third = voters
    assert first.query_role("leader") is None
    election = first.run_election("leader")
    tenure = election.result(TIMEOUT_S)
    assert (tenure.holder, tenure.term) == ("n1", 1)
    assert election.done()
    assert not election.aborted
    assert [polity.query_role("leader") for polity in voters] == ["n1", "n1", "n1"]
    assert second.tenure("leader") == tenure
    again = first.run_election("leader").result(TIMEOUT_S)
    assert again == tenure
    with pytest.raises(LostElection) as lost:
        third.run_election("leader").result(TIMEOUT_S)
    assert (lost.value.holder, lost.value.term) == ("n1", 1)


@serf
@pytest.mark.slow
def test_a_recall_makes_the_role_vacant_and_fails_if_it_is_vacant(voters: list[Polity]) -> None:
    first, second, third = voters
    with pytest.raises(RoleUnfilled):
        second.run_recall_election("backup").result(TIMEOUT_S)
    third.run_election("backup").result(TIMEOUT_S)
    for guard in ({"holder": "n1"}, {"term": 9}):
        with pytest.raises(GuardFailed):
            first.run_recall_election("backup", **guard).result(TIMEOUT_S)
    empty = first.run_recall_election("backup", holder="n3", term=1).result(TIMEOUT_S)
    assert (empty.holder, empty.term) == (None, 2)
    assert first.query_role("backup") is None
    with pytest.raises(RoleUnfilled):
        third.run_recall_election("backup").result(TIMEOUT_S)


@serf
@pytest.mark.slow
def test_a_transfer_changes_the_holder_and_the_log_has_the_reason(voters: list[Polity]) -> None:
    first, second, third = voters
    with pytest.raises(RoleUnfilled):
        third.run_transfer("given", "n2").result(TIMEOUT_S)
    first.run_election("given", reason="it was there").result(TIMEOUT_S)
    with pytest.raises(BadInput, match="does not show n9 as alive"):
        third.run_transfer("given", "n9").result(TIMEOUT_S)
    with pytest.raises(GuardFailed):
        third.run_transfer("given", "n2", holder="n3").result(TIMEOUT_S)
    given = third.run_transfer("given", "n2", holder="n1", reason="n1 is to rest").result(TIMEOUT_S)
    assert (given.holder, given.term) == ("n2", 3)
    assert second.run_transfer("given", "n2").result(TIMEOUT_S) == given
    assert second.query_role("given") == "n2"
    second.run_recall_election("given", reason="enough").result(TIMEOUT_S)
    found = [(entry.term, entry.holder, entry.reason) for entry in first.query_log("given")]
    assert found == [(4, None, "enough"), (3, "n2", "n1 is to rest"), (1, "n1", "it was there")]
    assert [entry.term for entry in third.query_log("given", limit=2)] == [4, 3]
    assert third.query_log("never heard of") == []


@serf
def test_of_three_candidates_at_once_one_wins_and_the_others_learn_its_name(voters: list[Polity]) -> None:
    elections = [polity.run_election("prize") for polity in voters]
    errors = [election.exception(TIMEOUT_S) for election in elections]
    [winner] = [at for at, error in enumerate(errors, 1) if error is None]
    for error in errors:
        if error is not None:
            assert isinstance(error, LostElection)
            assert error.holder == f"n{winner}"


@serf
def test_callbacks_run_when_an_election_ends(voters: list[Polity]) -> None:
    called = threading.Event()
    voters[0].run_election("called").add_done_callback(lambda election: called.set())
    assert called.wait(TIMEOUT_S)


@serf
@pytest.mark.slow
def test_a_quorum_function_can_only_raise_the_quorum(cluster: DevCluster, voters: list[Polity]) -> None:
    asked: list[int] = []

    def all_of_them(population: int) -> int:
        asked.append(population)
        return population

    first = cluster["n1"]
    voters[2].close()
    with connect(first, vote=False, quorum_func=all_of_them) as strict:
        with pytest.raises((NoQuorum, OutcomeUnknown)):
            strict.run_election("strict", timeout_s=1.0).result(TIMEOUT_S)
        assert asked == [3]
    with connect(first, vote=False, quorum_func=lambda population: 1) as lax:
        assert lax.run_election("lax").result(TIMEOUT_S).holder == "n1"
        voters[1].close()
        with pytest.raises((NoQuorum, OutcomeUnknown)):
            lax.run_election("laxer", timeout_s=1.0).result(TIMEOUT_S)
    with connect(first, vote=False, quorum_func=lambda population: population + 1) as impossible:
        with pytest.raises(BadInput, match="asks for 4 of 3 votes") as caught:
            impossible.run_election("impossible").result(TIMEOUT_S)
        assert caught.value.hint


@serf
def test_an_election_aborted_after_it_asked_for_votes_may_take_effect(
    voters: list[Polity], monkeypatch: pytest.MonkeyPatch
) -> None:
    shipped = Broadcaster.ask
    proposals = []

    def lose_the_quorum_before_the_proposal(broadcaster, message, *, again):
        if isinstance(message, Stand):
            for polity in voters[1:]:
                polity.close()
            proposals.append(message)
        shipped(broadcaster, message, again=again)

    monkeypatch.setattr(Broadcaster, "ask", lose_the_quorum_before_the_proposal)
    election = voters[0].run_election("half", wait=True, timeout_s=3600.0)
    wait_for(lambda: proposals, TIMEOUT_S, "the proposal")
    with pytest.raises(TimeoutError):
        election.result(0.5)
    election.abort()
    with pytest.raises(ElectionAborted) as caught:
        election.result(TIMEOUT_S)
    assert caught.value.may_take_effect
    assert caught.value.exit_code == 130
    assert election.aborted
    assert voters[0]._running == set()


@serf
def test_a_recall_aborted_before_its_proposal_cannot_take_effect(voters: list[Polity]) -> None:
    voters[0].run_election("kept").result(TIMEOUT_S)
    for polity in voters[1:]:
        polity.close()
    recall = voters[0].run_recall_election("kept", wait=True, timeout_s=60.0)
    with pytest.raises(TimeoutError):
        recall.result(0.5)
    recall.abort()
    with pytest.raises(ElectionAborted) as caught:
        recall.result(TIMEOUT_S)
    assert not caught.value.may_take_effect


@serf
def test_closing_aborts_running_operations(voters: list[Polity]) -> None:
    for polity in voters[1:]:
        polity.close()
    election = voters[0].run_election("closed", wait=True, timeout_s=60.0)
    with pytest.raises(TimeoutError):
        election.result(0.5)
    voters[0].close()
    with pytest.raises(ElectionAborted):
        election.result(TIMEOUT_S)
    with pytest.raises(SerfError):
        voters[0].query_role("closed")


@serf
def test_an_election_can_be_aborted_before_it_knows_the_voter_set(
    cluster: DevCluster,
) -> None:
    """There are no voters, and n1 has no ledger here, so the election must learn the voter list first."""
    with Polity.connect(
        cluster["n1"].rpc_addr, state_dir="/nonexistent", vote=False, namespace="elsewhere"
    ) as polity:
        election = polity.run_election("anything", timeout_s=60.0)
        election.abort()
        with pytest.raises(ElectionAborted) as caught:
            election.result(TIMEOUT_S)
        assert not caught.value.may_take_effect


@serf
def test_closing_can_be_repeated(voters: list[Polity]) -> None:
    for polity in voters:
        polity.close()
        polity.close()
    assert not voters[2].serf.closed, "a client that was passed in stays open"


@serf
def test_invalid_input_is_raised_at_once_or_by_the_result(voters: list[Polity]) -> None:
    with pytest.raises(BadInput):
        voters[0].run_election("").result(TIMEOUT_S)
    with pytest.raises(BadInput):
        voters[0].run_election("leader", timeout_s=0.0).result(TIMEOUT_S)
    with pytest.raises(BadInput):
        voters[0].query_role("a\nb")
    with pytest.raises(BadInput):
        Polity(voters[0].serf, namespace="a b")


@serf
def test_a_new_polity_object_votes_in_place_of_a_closed_one(
    cluster: DevCluster, voters: list[Polity]
) -> None:
    for polity in voters[1:]:
        polity.close()
    with connect(cluster["n2"]):
        assert voters[0].run_election("reopened").result(TIMEOUT_S).holder == "n1"


@serf
def test_a_program_may_assign_a_new_connection_after_it_has_lost_serf(cluster, voters):
    node = cluster["n1"]
    with node.serf() as lost, Polity(lost, state_dir=str(node.state_dir)) as polity, node.serf() as new:
        polity.run_election("assigned").result(TIMEOUT_S)
        lost.close()
        polity.serf = new
        assert polity.serf is new
        assert polity.run_recall_election("assigned").result(TIMEOUT_S).is_vacant
        polity.close()
        assert not new.closed


@serf
@pytest.mark.slow
def test_the_plain_constructor_never_votes_and_connect_does(cluster, voters):
    for polity in voters[1:]:
        polity.close()
    second = cluster["n2"]
    with Polity(rpc_addr=second.rpc_addr, state_dir=second.state_dir) as plain:
        assert plain.node == "n2"
        with pytest.raises(NoQuorum):
            plain.query_role("counted", timeout_s=1.0)
        with connect(second):
            assert plain.query_role("counted") is None
    with pytest.raises(SerfError, match="is closed"):
        plain.query_role("counted")
