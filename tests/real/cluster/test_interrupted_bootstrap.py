"""A bootstrap of real `--vote` agents stops after all have accepted the voter list, before any uses it."""

import re
import shlex
import subprocess
from contextlib import closing

import pytest

from polity_cli.core.consensus.messages import Offer
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire.voter_list_codec import decode_record
from polity_cli.devcluster import wait_for
from polity_cli.system.clock import Deadline
from tests.real.cluster.autoscaling import OPTIONS, TIMEOUT_S, record_of, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import OK, UNFIT, ask, ledger_of
from tests.real.cluster.group_start import start_agents
from tests.support.releases import LATEST, exported, install
from tests.support.sessions import session_on

pytestmark = pytest.mark.slow
USAGE = 2


def interrupt_bootstrap(nodes) -> Offer:
    """Return the message that would have finished it."""
    wait_for_agents(nodes)
    with session_on(nodes["n1"]) as session:

        def send(message, *, again, shipped=session.voters.ask):
            if isinstance(message, Offer) and message.chosen:
                raise InterruptedError(message)
            shipped(message, again=again)

        session.voters.ask = send
        with pytest.raises(InterruptedError) as caught:
            bootstrap_cluster(session, deadline=Deadline(TIMEOUT_S), automatic=True)
    return caught.value.args[0]


def add_nodes(nodes, count=1):
    for _ in range(count):
        nodes.add_node()
    wait_for_agents(nodes)


def cluster_ids(nodes):
    return {wait_for(lambda n=n: record_of(n), TIMEOUT_S, f"a voter list on {n.name}").polity for n in nodes}


def elect(node):
    answer = ask(node, "elect", "report", "--timeout", "50")
    assert answer.code == OK, answer


@pytest.mark.parametrize("arrivals", [1, pytest.param(17, marks=[pytest.mark.release, pytest.mark.alone])])
def test_an_agent_finishes_it_after_more_nodes_have_arrived(cluster, arrivals):
    nodes = cluster(3, **OPTIONS)
    record = decode_record(interrupt_bootstrap(nodes).data)
    nodes["n1"].kill_voter()
    for _ in range(arrivals):
        nodes.add_node()
    start_agents([nodes["n1"]], 3 + arrivals)
    assert cluster_ids(nodes.nodes) == {record.polity}
    elect(nodes["n4"])


@pytest.mark.release
def test_one_upgraded_node_finishes_it_for_agents_of_the_latest_release(cluster, tmp_path):
    nodes = cluster(3, **OPTIONS)
    record = decode_record(interrupt_bootstrap(nodes).data)
    add_nodes(nodes)
    old = exported(LATEST, tmp_path)
    for node in nodes.nodes[1:]:
        install(node, old)
    wait_for_agents(nodes)
    answer = ask(nodes["n1"], "found", "--expect", "4", "--timeout", "50")
    assert (answer.code, "with 3 voters, not 4" in answer.stderr) == (UNFIT, True), answer
    elect(nodes["n4"])
    assert cluster_ids(nodes.nodes[:3]) == {record.polity}


def test_a_node_that_was_trimmed_meanwhile_enters_the_cluster(cluster):
    nodes = cluster(6, **OPTIONS)
    offer = interrupt_bootstrap(nodes)
    nodes["n6"].kill_voter()
    with closing(Ledger.open_existing(str(ledger_of(nodes["n1"])), "n1")) as ledger:
        handler.handle(ledger, offer)
    elect(nodes["n1"])
    wait_for_voters(nodes["n1"], "n1 n2 n3 n4 n5")
    nodes["n6"].start_voter()
    wait_for_voters(nodes["n6"], "n1 n2 n3 n4 n5")


def test_the_procedure_for_a_lost_voter_works(cluster):
    nodes = cluster(3, **OPTIONS)
    n1, _, lost = nodes.nodes
    record = decode_record(interrupt_bootstrap(nodes).data)
    add_nodes(nodes)
    lost.kill()
    wait_for(lambda: n1.members()["n3"] == "failed", TIMEOUT_S, "n3 to fail")

    (finding,) = (it for it in ask(n1, "doctor").data["findings"] if it["check"] == "electorate")
    assert finding["level"] == "FAIL"
    prune, names = re.search(r"run `(.*?)`, then `polity dissolve` on (.*?)\.", finding["advice"]).groups()
    subprocess.run(shlex.split(prune), env=n1.env | {"SERF_RPC_ADDR": n1.rpc_addr}, check=True)
    wait_for(lambda: n1.members().get("n3", "left") == "left", TIMEOUT_S, "n3 to be removed")
    refused = ask(n1, "elect", "report")
    assert (refused.code, f"run `polity dissolve` on {names}." in refused.stderr) == (UNFIT, True), refused

    plan = ask(n1, "dissolve")
    assert (plan.code, "not running on n3" in plan.data["hint"]) == (USAGE, True), plan
    for name in names.split(", "):
        answer = ask(nodes[name], "dissolve", "--yes")
        assert answer.data["outcome"] == "dissolved", answer
    elect(n1)
    (cluster_id,) = cluster_ids(nodes.running)
    assert cluster_id != record.polity
