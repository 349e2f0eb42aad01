"""Defines the parts of a message that differ between `polity drain` and `polity leave --drain`."""

from typing import NamedTuple

from polity_cli.consensus.shell import shell_word
from polity_cli.hints import WAIT_LONGER, Hint


class EvacuationWording(NamedTuple):
    """Describes a node whose work is being moved away."""

    state: str
    """A clause such as "db1 is drained"."""
    undo_hint: str
    """What to do if a service is not up elsewhere."""
    wait_hint: str
    """What to do if work is still running on the node."""


def drain_wording(node: str) -> EvacuationWording:
    return EvacuationWording(
        f"{node} is drained",
        f"If the maintenance of {node} can wait, run `polity undrain {shell_word(node)}` so that the "
        "service can move back",
        WAIT_LONGER
        + Hint(
            ", or start a standby. --force stops whatever is still running",
            for_library=", or start a standby. force=True stops whatever is still running",
        ),
    )


def leave_wording(node: str) -> EvacuationWording:
    return EvacuationWording(
        f"{node} is leaving",
        f"If {node} can stay, run `polity leave --cancel` so that the service can move back",
        f"{WAIT_LONGER}, or stop that work. {node} takes no new work until the leave is cancelled",
    )
