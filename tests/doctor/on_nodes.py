"""What the tests of `polity doctor` on real agents share."""

from polity_cli.devcluster import DevNode
from tests.real.cluster.commands import OK, Answer, ask
from tests.support.clusters import ClusterFactory

TIMEOUT_S = 30


def configure(node: DevNode, before: str, after: str) -> None:
    """Changes a text in the configuration of a node's Serf agent."""
    path = node.folder / "serf.json"
    text = path.read_text()
    assert before in text
    path.write_text(text.replace(before, after))


def found(answer: Answer, check: str) -> dict[str, str]:
    """The finding of this name, or empty texts."""
    empty = {"level": "", "text": "", "advice": ""}
    return next((f for f in answer.data["findings"] if f["check"] == check), empty)


def three_agents(cluster: ClusterFactory) -> list[DevNode]:
    made = cluster(3, voters="agent")
    assert ask(made["n1"], "found", "--expect", "3", "--min-votes", "2").code == OK
    return made.nodes
