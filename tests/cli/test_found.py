"""The options of `polity found`. `tests/real/cluster/test_bootstrap.py` covers failures and races."""

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask
from tests.support.commands import answer_of, polity


def test_an_unsafe_quorum_is_refused_with_the_reason() -> None:
    done = polity("found", "--percent", "49.9", "--json")
    assert done.returncode == 2
    assert "elect different nodes" in answer_of(done)["error"]


def test_bootstrapping_again_succeeds_unless_the_quorum_rule_differs(nodes: DevCluster) -> None:
    for words in ([], ["--min-votes", "2"], ["--expect", "2"]):
        answer = ask(nodes["n3"], "found", *words, code=0)
        assert (answer["outcome"], answer["quorum"], answer["may_fail"]) == ("already_founded", 2, 1)
    for words in (["--min-votes", "3"], ["--percent", "70"], ["--expect", "4"]):
        answer = ask(nodes["n3"], "found", *words, code=8)
        assert "already bootstrapped with" in answer["error"]
