"""HTTP answers of real agents."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest

from polity_cli import Polity
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import OK
from tests.support.http_nodes import AGENT_WITH_HTTP, PORT, ask, host_of


@pytest.mark.slow
def test_one_node_says_that_it_holds_a_role(cluster):
    n1, n2, n3 = nodes = cluster(3, voters="agent", agent_command=AGENT_WITH_HTTP).nodes
    wait_for(lambda: ask(n1, "/health")[0] == 200, 10, "the voter to start")
    assert ask(n1, "/ready") == (
        503,
        {"ok": False, "error": "no polity cluster has been bootstrapped on these nodes"},
    )
    assert n1.polity("found", "--expect", "3", "--min-votes", "2").returncode == OK
    assert n1.polity("elect", "clé").returncode == OK

    answers = []

    def moves_to(holder):
        answers.append([ask(node, "/role/cle%CC%81")[0] for node in nodes])
        return answers[-1] == [200 if node is holder else 503 for node in nodes]

    wait_for(lambda: moves_to(n1), 10, "n1 to answer 200", seen=lambda: str(answers[-1]))
    for node in nodes:
        status, data = ask(node, "/role/cl%C3%A9")
        assert (status, data["holder"], data["term"]) == (200 if node is n1 else 503, "n1", 1)
        assert data["since"].startswith("20")
        assert data["error"] == ("" if node is n1 else "n1 holds it")
        for method in ("HEAD", "OPTIONS"):
            assert ask(node, "/role/cl%C3%A9", method) == (status, None)
        assert ask(node, "/role/other")[1]["error"] == "no node holds it"
    assert ask(n1, "/role/a%0Ab")[0] == 404

    n1.kill_voter()
    n1.start_voter()
    after_restart = []

    def is_back():
        after_restart.append(ask(n1, "/role/cl%C3%A9"))
        return after_restart[-1][0] == 200

    wait_for(is_back, 10, "n1 to answer 200 again", seen=lambda: str(after_restart[-1]))
    assert not [data for _, data in after_restart if data and data["term"] and data["error"]], (
        "it need not wait"
    )

    assert n3.polity("transfer", "clé", "--to", "n2").returncode == OK
    wait_for(lambda: moves_to(n2), 10, "n2 to answer 200", seen=lambda: str(answers[-1]))
    assert all(row.count(200) <= 1 for row in answers)
    assert [503] * 3 in answers, "the new holder waits for a moment"

    n2.pause_voter()
    with ThreadPoolExecutor(1) as pool:
        asked = pool.submit(ask, n2, "/role/cl%C3%A9")
        assert n1.polity("transfer", "clé", "--to", "n3").returncode == OK
        wait_for(lambda: ask(n3, "/role/cl%C3%A9")[0] == 200, 10, "n3 to answer 200")
        n2.resume()
        assert asked.result()[0] == 503, "it was asked when it still held the role"

    for node in (n1, n3):
        node.kill()
    wait_for(lambda: ask(n2, "/ready")[0] == 503, 10, "n2 to miss the quorum")
    status, data = ask(n2, "/role/cl%C3%A9")
    assert (status, data["holder"]) == (503, None)
    assert data["error"].startswith("cannot determine who holds clé: ")
    assert "are needed; no answer from n1" in data["error"]
    assert ask(n2, "/health") == (200, {"ok": True, "error": ""})


@pytest.mark.release
def test_the_holder_of_many_roles_answers_after_a_restart_and_without_serf(cluster):
    n1, _, _ = cluster(3, voters="agent", agent_command=AGENT_WITH_HTTP).nodes
    assert n1.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
    roles = [f"shard-{number}" for number in range(300)]
    with Polity.connect(n1.rpc_addr, state_dir=str(n1.state_dir), vote=False) as polity:
        for role in roles:
            polity.run_election(role).result()

    def statuses():
        with ThreadPoolExecutor(10) as pool:
            return list(pool.map(lambda role: ask(n1, f"/role/{role}"), roles))

    wait_for(lambda: all(status == 200 for status, _ in statuses()), 30, "200 for all roles")
    n1.kill_voter()
    n1.start_voter()
    wait_for(lambda: ask(n1, "/role/shard-0")[0] == 200, 10, "n1 to answer again")
    assert [data for status, data in statuses() if status != 200] == []

    n1.pause_serf()
    time.sleep(2.5)
    status, data = ask(n1, "/role/shard-0")
    assert status == 200, data


@pytest.mark.slow
def test_metrics_count_the_elections_of_commands(cluster):
    (node,) = cluster(1, voters="agent", agent_command=AGENT_WITH_HTTP).nodes
    wait_for((node.state_dir / "polity@n1.counts").exists, 20, "the agent to count")
    assert node.polity("found", "--expect", "1", "--min-votes", "1").returncode == OK
    for line in ("elect db", "elect db", "run job -- true"):
        assert node.polity(*line.split()).returncode == OK

    def elections():
        with urlopen(f"http://{host_of(node)}:{PORT}/metrics", timeout=30) as response:
            return dict(
                re.findall(r'_count\{operation="elect",outcome="(\w+)"\} (.*)', response.read().decode())
            )

    wait_for(lambda: elections() == {"won": "2.0", "held": "1.0"}, 10, "three elections")
