"""`polity who`: exit codes, text and JSON."""

from __future__ import annotations

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run


def test_who_prints_a_bare_name_for_scripts_and_labels_cached_answers(nodes: DevCluster) -> None:
    ask(nodes["n2"], "elect", "asked", code=0)
    assert run(nodes["n3"], "who", "-q", "asked", code=0) == ("n2\n", "")
    assert run(nodes["n3"], "who", "asked", code=0) == ("n2 holds asked (term 1)\n", "")
    assert ask(nodes["n3"], "who", "asked", code=0)["source"] == "quorum"
    cached = ask(nodes["n2"], "who", "asked", "--cached", code=0)
    assert (cached["holder"], cached["source"]) == ("n2", "ledger")
    out, err = run(nodes["n2"], "who", "-q", "asked", "--cached", code=0)
    assert out == "n2\n"
    assert "ledger" in err
    assert "ledger" in run(nodes["n2"], "who", "asked", "--cached", code=0)[0]


def test_a_vacant_role_gives_its_exit_code_and_an_empty_stdout(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "who", "never held", code=4)
    assert (answer["outcome"], answer["term"]) == ("vacant", 0)
    assert run(nodes["n1"], "who", "-q", "never held", code=4)[0] == ""
