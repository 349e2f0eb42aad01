"""The first election waits for agents that are still starting."""

from contextlib import ExitStack

import pytest

from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.operations.starting_agents import StartingAgents, agents_so_far
from polity_cli.errors import FoundingRefused, NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.elections import elect_role
from tests.real.cluster.commands import NO, OK


def starting(simulated, *times_s):
    """Return a new cluster whose agents start, and set their tags, at these times."""
    cluster = simulated(0, len(times_s))
    members = cluster.members
    for node, at_s in zip(members(), times_s, strict=True):
        if at_s:
            cluster.down.add(node.name)
            cluster.at(at_s, cluster.down.discard, node.name)
    cluster.members = lambda: tuple(node._replace(votes=node.name not in cluster.down) for node in members())
    return cluster


def elect(session):
    deadline = Deadline(30)
    while True:
        starting_agents = StartingAgents(session)
        try:
            return elect_role(session, "a", deadline=deadline)
        except NoQuorum, FoundingRefused:
            if not starting_agents.await_change(deadline):
                raise


@pytest.mark.parametrize("times_s", [(5, 7, 9), (0, 0, 25), (20, 20, 20)])
def test_an_election_waits_for_the_third_voter(simulated, times_s):
    assert elect(starting(simulated, *times_s).session("n1")).verdict is Verdict.WON


@pytest.mark.parametrize(("times_s", "waited_s"), [((0, 0, 99), 30), ((0, 99), 0)])
def test_the_wait_ends_at_the_timeout_or_at_once_if_serf_has_too_few_nodes(simulated, times_s, waited_s):
    cluster = starting(simulated, *times_s)
    with pytest.raises(FoundingRefused, match="at least 3 voters"):
        elect(cluster.session("n1"))
    assert cluster.now_s == pytest.approx(waited_s, abs=1)


def test_a_bootstrap_waits_for_tags_that_could_form_a_second_cluster(simulated):
    session = starting(simulated, 0, 0, 0, 1, 1, 1).session("n1")
    elect(session)
    assert session.bootstrapped.current.n == 6


@pytest.mark.slow
def test_elections_that_start_together_with_the_agents_have_one_winner(cluster):
    made = cluster(3, voters="none")
    for role in ("new cluster", "after a reboot"):
        with ExitStack() as stack:
            elections = [stack.enter_context(n.popen("elect", role, "--timeout", "60")) for n in made.nodes]
            assert made["n1"].polity("who", role, "--timeout", "4").returncode == 5, "no agent runs yet"
            for node in made.nodes:
                stack.enter_context(node.popen("agent", "--vote"))
            output = [election.communicate(timeout=90) for election in elections]
            assert sorted(election.returncode for election in elections) == [OK, NO, NO], output
        for node in made.nodes:
            node.restart()
        made.wait_converged()


def test_an_election_in_an_existing_cluster_does_not_wait_for_more_voters(simulated):
    cluster = simulated(3, 4)
    began_s = cluster.now_s
    assert not StartingAgents(cluster.session("n1")).await_change(Deadline(30))
    assert cluster.now_s == began_s


def test_the_agents_are_counted_only_while_there_are_too_few():
    assert [agents_so_far(count, 3).startswith("agents: ") for count in (2, 3)] == [True, False]
