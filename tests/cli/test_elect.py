"""`polity elect`: exit codes, text and JSON."""

from __future__ import annotations

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run


def test_one_node_wins_and_others_lose(nodes: DevCluster) -> None:
    won = ask(nodes["n1"], "elect", "a b", code=0)
    assert (won["outcome"], won["holder"], won["candidate"]) == ("won", "n1", "n1")
    held = ask(nodes["n1"], "elect", "a b", code=0)
    assert (held["outcome"], held["term"]) == ("held", won["term"])
    lost = ask(nodes["n2"], "elect", "a b", code=3)
    assert (lost["outcome"], lost["holder"], lost["candidate"]) == ("lost", "n1", "n2")
    assert run(nodes["n1"], "elect", "a b", code=0) == (f"n1 already holds a b (term {won['term']})\n", "")
    out, err = run(nodes["n3"], "elect", "a b", code=3)
    assert out == ""
    assert err.startswith("polity: n1 holds a b")
