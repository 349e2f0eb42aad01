"""`polity transfer`: exit codes, text and JSON."""

from __future__ import annotations

import pytest

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run
from tests.support.commands import polity


def test_a_transfer_names_the_former_holder_unless_nothing_changes(nodes: DevCluster) -> None:
    ask(nodes["n1"], "elect", "moved", code=0)
    words = ("transfer", "moved", "--to", "n2")
    assert run(nodes["n3"], *words, code=0) == ("n2 holds moved (term 3); n1 held it\n", "")
    assert run(nodes["n3"], *words, code=0) == ("n2 already holds moved (term 3)\n", "")
    assert ask(nodes["n1"], "transfer", "moved", "--to", "n3", code=0)["previous_holder"] == "n2"


def test_a_vacant_role_stays_vacant(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "transfer", "never held", "--to", "n2", code=4)
    assert (answer["outcome"], answer["holder"], answer["term"]) == ("vacant", None, 0)


@pytest.mark.parametrize(
    ("words", "name"), [(("--to", ""), "node name"), (("--to", "n2", "--holder", ""), "holder's name")]
)
def test_an_empty_name_is_refused_before_a_request_is_sent(words: tuple[str, ...], name: str) -> None:
    done = polity("transfer", "a", *words)
    assert (done.returncode, name in done.stderr) == (2, True), done
