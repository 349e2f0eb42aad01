"""`polity voters`: the table of voters, and usage errors of the subcommands."""

import re
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.cli.on_nodes import ask, run
from tests.support.clusters import ClusterFactory
from tests.support.commands import polity


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (("voters", "--json", "add", "n4"), "put the options after the subcommand add"),
        (("voters", "--watch", "sync"), "put the options after the subcommand sync"),
        (("voters", "rule"), "specify --percent, --min-votes or both"),
        (("voters", "rule", "--percent", "49"), "not in the range"),
        (("voters", "add"), "Missing argument"),
        (("voters", "expel", "n4"), "No such command"),
    ],
)
def test_wrong_usage_of_the_subcommands_is_refused(words: tuple[str, ...], complaint: str) -> None:
    done = polity(*words)
    assert done.returncode == 2
    assert complaint in done.stderr


def test_voters_shows_the_voter_set_and_how_many_may_fail(nodes: DevCluster) -> None:
    answer = ask(nodes["n2"], "voters", code=0)
    assert (answer["quorum"], answer["population"], answer["may_fail"]) == (2, 3, 1)
    rows = [(row["node"], row["status"], row["enrolled"], row["answers"]) for row in answer["voters"]]
    assert rows == [(name, "alive", True, True) for name in ("n1", "n2", "n3")]
    out, _ = run(nodes["n2"], "voters", code=0)
    assert "1 of them may still fail" in out


@pytest.mark.slow
def test_a_single_voter_lists_a_new_node_as_not_enrolled(cluster: ClusterFactory) -> None:
    alone = cluster(1, voters="agent")
    first = alone["n1"]
    refused = ask(first, "elect", "leader", code=8)
    assert "a new cluster needs at least 3 voters" in refused["error"]
    assert ask(first, "who", "leader", code=8)["outcome"] == "error"
    bootstrapped = ask(first, "found", "--expect", "1", "--min-votes", "1", code=0)
    assert (bootstrapped["outcome"], bootstrapped["quorum"]) == ("founded", 1)
    assert ask(first, "elect", "leader", code=0)["outcome"] == "won"

    new_node = alone.add_node()
    alone.wait_converged()

    def rows() -> dict[str, bool] | None:
        answer = ask(first, "voters", code=0)
        found = {row["node"]: row["enrolled"] for row in answer["voters"]}
        assert ("n2" in answer["hint"]) == ("n2" in found)
        return found if "n2" in found else None

    assert wait_for(rows, 15, "the new node's voter to answer") == {"n1": True, "n2": False}
    assert "not on the voter list: its votes do not count" in run(first, "voters", code=0)[0]
    assert ask(new_node, "elect", "leader", code=3)["holder"] == "n1"
    unfit = ask(new_node, "doctor", code=8)
    assert {f["check"]: f["level"] for f in unfit["findings"]}["enrolment"] == "FAIL"

    status = Path(f"/proc/{first.voter_pid}/status").read_text()
    # File-backed pages are left out, because their number depends on the page cache.
    private_kb = int(re.findall(r"^RssAnon:\s+(\d+) kB$", status, re.MULTILINE)[0])
    limit_kb = 34_400
    assert private_kb < limit_kb, "`polity agent` stays small"


@pytest.mark.slow
def test_the_readiness_gate_waits_for_serf_to_start(cluster: ClusterFactory) -> None:
    node = cluster(3, voters="agent")["n1"]
    run(node, "found", "--wait", code=0)
    node.kill()
    run(node, "voters", "--ready", code=7)
    run(node, "voters", "--ready", "--wait", "--timeout", "3", code=7)
    with node.popen("voters", "--ready", "--wait", "--timeout", "90", "--verbose") as gate:
        assert any("waiting: " in line for line in gate.stderr)
        node.start()
        assert "ready: any one node may be lost" in gate.communicate()[0]
