"""Clusters in which every node runs `polity agent --vote` with the default settings."""

import sys

from polity_cli.core.client.local import stored_voter_list
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.devcluster import wait_for

AGENT = (sys.executable, "-m", "polity_cli", "agent", "--vote")
OPTIONS = {"voters": "non-voter", "agent_command": AGENT, "env": {"POLITY_TEND": "20"}}
"""The arguments for `DevCluster`. With "non-voter", Serf's configuration has no tag."""
CRON_LINE = ("elect", "report", "--quiet", "--take-over")
TIMEOUT_S = 90


def record_of(node):
    return stored_voter_list(ledger_path(str(node.state_dir), "polity", node.name), node.name)


def voters_of(node):
    """Return the voters in this node's ledger, or an empty set during a change."""
    record = record_of(node)
    return set() if record is None or record.is_joint else {entry.node for entry in record.voters}


def wait_for_voters(node, names):
    wait_for(
        lambda: voters_of(node) == set(names.split()),
        TIMEOUT_S,
        f"the voters {names}",
        seen=lambda: str(voters_of(node)),
    )


def wait_for_agents(cluster, label=".+"):
    """Wait until all running nodes see each other's tags. `label` matches the tag polity-auto."""
    names = {node.name for node in cluster.running}

    def sees_all(node):
        with node.serf() as serf:
            tagged = serf.members_filtered(tags={"polity-auto": label, "polity-direct": ".+"}, status="alive")
        return names <= {member.name for member in tagged}

    for node in cluster.running:
        wait_for(lambda node=node: sees_all(node), TIMEOUT_S, f"{node.name} to see all agents")
