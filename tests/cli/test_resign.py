"""`polity resign`: what it prints."""

from __future__ import annotations

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run


def test_a_holder_in_another_term_keeps_the_role_and_is_told_why(nodes: DevCluster) -> None:
    ask(nodes["n1"], "elect", "resigned", code=0)
    _, err = run(nodes["n1"], "resign", "resigned", "--term", "9", code=3)
    assert "n1 holds resigned in term 1, not in term 9, so it keeps the role\n  leave out --term" in err
    assert run(nodes["n1"], "resign", "resigned", code=0) == (
        "resigned is vacant (term 2); n1 has resigned\n",
        "",
    )


def test_for_the_watchdog_nothing_is_written_to_the_stdout_of_its_command(nodes: DevCluster) -> None:
    ask(nodes["n2"], "elect", "released", code=0)
    said = run(nodes["n2"], "resign", "released", "--released", code=0)
    assert said == ("", "released is vacant (term 2); n2 has resigned\n")


def test_a_node_can_resign_only_its_own_role(nodes: DevCluster) -> None:
    n1, n2 = nodes["n1"], nodes["n2"]
    ask(n1, "elect", "own", code=0)
    other = ask(n2, "resign", "own", code=3)
    assert (other["outcome"], other["holder"]) == ("guard", "n1")
    assert other["error"] == "n1 holds own (term 1), so n2 cannot give it back"
    done = ask(n1, "resign", "own", "--term", "1", code=0)
    assert (done["outcome"], done["term"]) == ("resigned", 2)
    ask(n1, "resign", "own", code=4)
