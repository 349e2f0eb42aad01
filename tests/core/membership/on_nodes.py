"""What the tests of the voter list on real agents share."""

from contextlib import closing

from polity_cli.core.voter.ledger import Ledger
from polity_cli.devcluster import DevNode
from tests.real.cluster.commands import OK, ask, ledger_of

TIMEOUT_S = 60


def listed_voters(node: DevNode) -> dict[str, str]:
    answer = ask(node, "voters")
    assert answer.code == OK, answer
    return {row["node"]: row["voter"] for row in answer.data["voters"] if row["enrolled"]}


def identity(node: DevNode):
    """The voter of a node and its voter list, found without a command."""
    with closing(Ledger.open(str(ledger_of(node)), node.name)) as ledger:
        return ledger.me()
