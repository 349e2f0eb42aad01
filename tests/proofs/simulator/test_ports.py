"""The real code chooses between direct connections and Serf in the simulator."""

from collections.abc import Sequence

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.direct import DirectNetwork
from tests.proofs.simulator.faults import Cut, Delay, Fault, Only, Route
from tests.proofs.simulator.network import SimNet
from tests.proofs.simulator.three_voters import Log, network, operation, run
from tests.proofs.simulator.voter_lists import POLITY, ROLE


def with_agents(*faults: Fault, nodes: Sequence[str] = ("n0", "n1", "n2")) -> tuple[SimNet, Log, VoterList]:
    log = Log()
    net, voter_list = network(*faults, observer=log)
    for node in nodes:
        net.start_agent(node)
    return net, log, voter_list


@pytest.mark.parametrize("step_by_step", [False, True])
def test_between_agents_messages_travel_directly(step_by_step):
    net, log, voter_list = with_agents()
    if step_by_step:
        operation(net, voter_list, "E", "n0", seed=1).begin(local=m.Register())
        net.run(1.0)
    else:
        assert run(net, voter_list, Purpose.ELECT).verdict is Verdict.WON
    assert {line for line in log.lines if line.startswith("ask")} == {
        f"ask directly at n{i}: answer" for i in range(3)
    }


@pytest.mark.parametrize("step_by_step", [False, True])
@pytest.mark.parametrize("hook", [False, True])
def test_what_does_not_arrive_directly_arrives_by_serf(step_by_step, hook):
    """n1 has no agent, or n0 is cut off on the direct way alone: the other voters answer Serf queries."""
    if hook:
        net, log, voter_list = with_agents(nodes=["n0", "n2"])
    else:
        net, log, voter_list = with_agents(Only(Route.DIRECT, Cut({"n0"}, {"n1", "n2"})))
    if step_by_step:
        operation(net, voter_list, "E", "n0", seed=1).begin(local=m.Register())
    else:
        assert run(net, voter_list, Purpose.ELECT).verdict is Verdict.WON
    net.run(1.0)
    assert "ask by Serf at n1: answer" in log.lines
    assert "ask directly at n1: answer" not in log.lines
    assert "ask directly at n0: answer" in log.lines
    assert ("ask by Serf at n0: answer" in log.lines) != hook, "a quorum that has answered gets no query"


def test_an_operation_continues_over_serf_when_its_agent_exits():
    net, log, voter_list = with_agents(Only(Route.DIRECT, Delay(1.0, 0.01)))
    e = operation(net, voter_list, "E", "n0", seed=1)
    e.begin(local=m.Register())
    net.stop_agent("n0")
    net.run(1.0)
    assert e.outcome is not None
    net.start_agent("n0")
    assert isinstance(e.network, DirectNetwork)
    e.network.ask(m.Read(b"attempt1", POLITY, 1, ROLE), again=False)
    net.run(2.0)
    assert log.lines[-1].startswith("ask by Serf"), "another agent is another connection"
