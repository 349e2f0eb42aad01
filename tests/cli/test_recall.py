"""`polity recall`: exit codes, text and JSON."""

from __future__ import annotations

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run


def test_a_recall_is_refused_if_holder_or_term_do_not_match(nodes: DevCluster) -> None:
    term = ask(nodes["n1"], "elect", "guarded", code=0)["term"]
    for guard in (["--holder", "n2"], ["--term", str(term + 1)], ["--holder", "n1", "--term", str(term + 1)]):
        answer = ask(nodes["n3"], "recall", "guarded", *guard, code=3)
        assert (answer["outcome"], answer["previous_holder"], answer["term"]) == ("guard", "n1", term)
    out, _ = run(nodes["n3"], "recall", "guarded", "--holder", "n1", "--term", str(term), code=0)
    assert out == f"guarded is vacant (term {term + 1}); n1 held it\n"
    assert ask(nodes["n2"], "elect", "guarded", code=0)["term"] == term + 2


def test_a_role_that_was_never_held_is_vacant(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "recall", "never held", code=4)
    assert (answer["outcome"], answer["term"]) == ("vacant", 0)
