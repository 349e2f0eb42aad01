"""Suggests the next step on a Serf cluster where polity has not been bootstrapped yet."""

from collections.abc import Collection

from polity_cli.core.config.settings import FEWEST_VOTERS
from polity_cli.core.consensus.voter_list import MAX_VOTERS
from polity_cli.core.transport.port import Node
from polity_cli.system.programs import which
from polity_cli.system.shell import shell_word

JOIN_HINT = (
    "run `polity join ADDRESS` on the missing voters. Only for a new cluster with a single voter, run "
    "`polity found --expect 1`"
)
_ALONE_HINT = (
    "Serf knows no other node. If this node belongs to a cluster, wait until it has rejoined. To use "
    "polity on this machine alone, run `polity found --expect 1`"
)


def demo_hint() -> str:
    """Return the sentence that offers `polity demo`, which needs neither root nor a checkout."""
    install = "" if which("serf") else "install Serf and "
    return f"To try polity with a temporary cluster on this machine, {install}run `polity demo`"


def missing_voters_hint(members: Collection[Node]) -> str:
    """Return the next step for a cluster in which Serf shows too few voters.

    A single-voter cluster is suggested only if Serf knows no other node, and with a warning: a node that has
    lost both its ledger and its peers looks the same.
    """
    voters = sum(node.is_live_voter for node in members)
    if voters > MAX_VOTERS:
        return f"a new cluster can start with at most {MAX_VOTERS} nodes; `polity doctor` shows what to do"
    if any(node.expects and not node.auto for node in members):
        return JOIN_HINT
    if expected := max((node.expects for node in members), default=0):
        if expected > MAX_VOTERS:
            return (
                f"with an --expect above {MAX_VOTERS}, the agents only join a cluster. If none exists yet, "
                "run `polity found --expect 3` once three agents are up, and only then start the others"
            )
        if voters >= expected:
            first = min(node.name for node in members if node.is_live_voter)
            return f"the agents are bootstrapping it. If that lasts, see the log of `polity agent` on {first}"
        if len(members) == 1:
            return _ALONE_HINT
        option = "" if expected == FEWEST_VOTERS else f" --expect {shell_word(str(expected))}"
        return f"run `polity agent --install{option}` on more nodes. {demo_hint()}"
    if len(members) > 1:
        where = "on each node that should vote"
        return f"run `polity agent --install` {where}, and try again. {demo_hint()}"
    if not any(node.votes for node in members):
        return f"run `polity agent --install` next to the Serf agent, and try again. {demo_hint()}"
    return _ALONE_HINT
