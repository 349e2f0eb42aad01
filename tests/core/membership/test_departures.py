"""A voter that Serf has forgotten is removed only if a quorum saw it leave.

Of six voters only one can be spared, the first by name. So the node that must stay has the lower number.
"""

import json
import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.departures import has_left
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.departures import NO, YES
from polity_cli.devcluster import DevNode, wait_for
from polity_cli.serf.types import Response
from tests.core.membership.on_nodes import TIMEOUT_S, identity, listed_voters
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import POLITY
from tests.real.cluster.commands import OK, ask, bootstrapped
from tests.support.clusters import ClusterFactory


class Serf:
    """Answers each query with the next of these rounds of answers, by node."""

    def __init__(self, rounds):
        self.rounds = list(rounds)

    def query(self, name, payload, **_):
        assert (name, payload) == ("polity/left", b"n5")
        return nullcontext(Response(node, answer) for node, answer in self.rounds.pop(0).items())


@pytest.mark.parametrize(
    ("alive", "rounds", "expected"),
    [
        ("n1 n2 n3 n4", [{"n1": YES, "n2": NO, "n3": YES, "n4": YES}], True),
        ("n1 n2 n3 n4", [{"n1": YES, "n2": YES}, {"n1": YES, "n3": YES}], True),
        ("n1 n2 n3 n4", [{"n1": YES, "n2": YES}, {"n1": YES, "n2": YES}], False),
        ("n1 n2 n3 n4", [{"n1": YES, "n2": NO, "n3": NO}], False),
        ("n1 n2 n3 n9", [{"n1": YES, "n2": YES, "n9": YES, "n3": NO}], False),
        ("n1 n2", [], False),
    ],
    ids=["a quorum", "a lost answer", "silence", "a return", "no voter", "too few to ask"],
)
def test_only_a_quorum_can_confirm_that_a_node_left(alive, rounds, expected):
    session = SimpleNamespace(
        serf=Serf(rounds),
        namespace="polity",
        ask_agents=lambda *question: (),
        voter_list=lambda: VoterList(POLITY, 1, (voter_set(1, 2, 3, 4, 5),)),
        members=lambda: [Node(name, "alive", True) for name in alive.split()],
    )
    assert has_left(session, "n5") is expected
    assert session.serf.rounds == []


@pytest.mark.release
def test_agents_remove_a_node_that_left_but_not_a_failed_one_though_serf_forgets_both(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 22\n")
    # Serf checks every 15 s for nodes that it can forget.
    forgets = {"tombstone_timeout": "4s", "reconnect_timeout": "4s"}
    env = {"POLITY_TEND": "1", "POLITY_CONFIG": str(config)}
    nodes = bootstrapped(cluster(6, voters="agent", env=env, serf_config=forgets))
    n1, _, _, n4, n5, _ = nodes.nodes
    n4.kill()
    n5.leave()
    # A node that misses the gossip sees a failure, and here forgets it before Serf's next exchange of state.
    for node in nodes.running:
        with node.serf() as serf:
            serf.force_leave("n5")
    wait_for(lambda: not {"n4", "n5"} & n1.members().keys(), TIMEOUT_S, "Serf to forget n4 and n5")
    wait_for(lambda: "n5" not in listed_voters(n1), TIMEOUT_S, "n5 to be removed")
    assert set(listed_voters(n1)) == {"n1", "n2", "n3", "n4", "n6"}


@pytest.mark.release
@pytest.mark.alone
def test_hooks_remember_who_left_when_every_serf_has_forgotten(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 0\n")
    log = tmp_path / "hooks.log"
    log.touch()
    env = {"POLITY_TEND": "1", "POLITY_CONFIG": str(config), "POLITY_HOOK_LOG": str(log)}
    nodes = cluster(6, voters="none", env=env)
    n1, n2, n3, n4, n5, n6 = nodes.nodes

    def restart(*some: DevNode) -> None:
        for node in some:
            node.kill()
        for node in some:
            node.start()
        nodes.wait_converged()

    def wait_for_marks(count: int, *some: DevNode) -> None:
        def are_there() -> bool:
            return all(len(list(node.state_dir.glob("*.left"))) == count for node in some)

        wait_for(are_there, TIMEOUT_S, "Serf to start the hooks")

    for node in nodes.nodes:
        file = node.folder / "serf.json"
        printed = json.loads(node.polity("serf-config").stdout)
        file.write_text(json.dumps(json.loads(file.read_text()) | printed))
    restart(*nodes.nodes)
    bootstrapped(nodes)
    n4.leave()
    wait_for_marks(1, n1)
    assert ask(n1, "voters", "sync", "--dry-run").code == OK  # so a check has recorded that too
    n5.leave()
    wait_for_marks(2, n1, n2, n3, n6)
    # n4 comes back and fails. n1, which is the first to make changes, misses both.
    n1.kill()
    n4.start()
    wait_for_marks(1, n2, n3, n6)
    n4.kill()
    restart(n1, n2, n3, n6)
    assert all(node.members().keys() == {"n1", "n2", "n3", "n6"} for node in (n1, n2, n3, n6))
    ask_at_s = 0.0

    def is_removed() -> bool:
        """A check gives up if one of four voters is late. A minute later, a question starts the next."""
        nonlocal ask_at_s
        if time.monotonic() >= ask_at_s:
            assert ask(n2, "elect", "leader", "--wait", "--timeout", "60").code == OK
            ask_at_s = time.monotonic() + 65
        return identity(n1).epoch >= 3  # after the bootstrap and the joint epoch

    wait_for(is_removed, 2 * TIMEOUT_S, "n5 to be removed", seen=log.read_text)
    assert listed_voters(n1).keys() == {"n1", "n2", "n3", "n4", "n6"}


@pytest.mark.release
def test_an_agent_that_missed_the_return_of_a_node_does_not_remove_it(cluster, tmp_path):
    config = tmp_path / "polity.toml"
    config.write_text("[voters]\nleave_grace_s = 15\n")
    nodes = bootstrapped(cluster(6, voters="agent", env={"POLITY_TEND": "0.5", "POLITY_CONFIG": str(config)}))
    n1, n2, n3, n4, n5, _ = nodes.nodes
    n4.leave()
    absences = n1.state_dir / "polity@n1.absences"
    wait_for(lambda: absences.exists() and "left" in absences.read_text(), TIMEOUT_S, "n1 to see n4 leave")
    n1.kill()
    n4.start()
    wait_for(lambda: {n.members()["n4"] for n in (n2, n3, n5)} == {"alive"}, TIMEOUT_S, "n4 to be back")
    n4.kill()
    wait_for(lambda: {n.members()["n4"] for n in (n2, n3, n5)} == {"failed"}, TIMEOUT_S, "n4 to fail")
    n1.start()
    nodes.wait_converged()
    assert "n4" not in n1.members()
    n5.leave()  # its time is over later than that of n4 would be
    wait_for(lambda: "n5" not in listed_voters(n2), TIMEOUT_S, "n5 to be removed")
    assert listed_voters(n2).keys() == {"n1", "n2", "n3", "n4", "n6"}
