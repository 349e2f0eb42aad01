"""`polity roles`: the list from a quorum, and from the ledger."""

from __future__ import annotations

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run


def test_roles_are_listed_with_holder_and_term(nodes: DevCluster) -> None:
    ask(nodes["n1"], "elect", "listed", code=0)
    ask(nodes["n1"], "elect", "emptied", code=0)
    ask(nodes["n1"], "recall", "emptied", code=0)
    for source, flags, status in (("quorum", [], "alive"), ("ledger", ["--cached"], None)):
        rows = {row["role"]: row for row in ask(nodes["n1"], "roles", *flags, code=0)["roles"]}
        answer = {"holder": "n1", "term": 1, "source": source, "holder_status": status}
        assert rows["listed"] == {"role": "listed", **answer}
        assert rows["emptied"]["holder"] is None
    out, _ = run(nodes["n3"], "roles", code=0)
    assert {"n1 holds listed (term 1)", "emptied is vacant (term 2)"} <= set(out.splitlines())
