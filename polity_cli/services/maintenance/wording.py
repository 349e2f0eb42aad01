"""Defines the parts of the messages with which a drain, `polity leave --drain` and a pause wait."""

from typing import NamedTuple

from polity_cli.hints import WAIT_LONGER, Hint
from polity_cli.system.shell import shell_word

LOCK_MAY_FINISH = "and is allowed to finish as a lock"
HOW_TO_MARK_A_SERVER = "A server never finishes, so mark it with `--service`, or `service=True` in Python"


class EvacuationWording(NamedTuple):
    """Describes a node whose work is being moved away."""

    state: str
    """A clause such as "db1 is drained"."""
    undo_hint: str
    """What to do if a service is not up elsewhere."""
    wait_hint: str
    """What to do if work is still running on the node."""
    standby_hint: str
    """What to do if some of that work has no standby."""


def drain_wording(node: str) -> EvacuationWording:
    return EvacuationWording(
        f"{node} is drained",
        f"If the maintenance of {node} can wait, run `polity undrain {shell_word(node)}` so that the "
        "service can move back",
        WAIT_LONGER
        + Hint(
            ". --force stops whatever is still running",
            for_library=". force=True stops whatever is still running",
        ),
        WAIT_LONGER
        + Hint(
            ", or start a standby. --force stops whatever is still running",
            for_library=", or start a standby. force=True stops whatever is still running",
        ),
    )


def leave_wording(node: str) -> EvacuationWording:
    wait_hint = f"{WAIT_LONGER}, or stop that work. {node} takes no new work until the leave is cancelled"
    return EvacuationWording(
        f"{node} is leaving",
        f"If {node} can stay, run `polity leave --cancel` so that the service can move back",
        wait_hint,
        wait_hint,
    )
