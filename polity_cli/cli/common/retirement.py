"""Retires a role when `polity job remove` or `polity service remove` has removed it from its last node."""

from collections.abc import Mapping

from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.common.options import Location
from polity_cli.core.operations.retirement import RoleRemoval, retire_if_last
from polity_cli.errors import PolityError
from polity_cli.system.shell import shell_word


def retire(invocation: Invocation, role: str, options: Mapping[str, str]) -> tuple[bool, str]:
    """Retire the role if no other node has it. Return whether it was retired, and a message for the user.

    `options` are the stored options of the removed unit, which identify its cluster.
    """
    invocation.restart_clock()
    try:
        invocation.settings = Location(*map(options.get, Location._fields)).settings()
        removal = retire_if_last(invocation.connect(), role, int(options.get("max", 1)), invocation.deadline)
    except PolityError as error:  # the removal itself needs no cluster
        removal = RoleRemoval(obstacle=str(error))
    if removal.is_retired:
        return True, f"No other node has {role}, so it is retired."
    if removal.nodes:
        return False, f"{role} is still set up on {', '.join(removal.nodes)}."
    forget = f"polity forget {shell_word(role)}"
    return False, (
        f"{role} is not retired: {removal.obstacle}. After you have removed it from all nodes, run "
        f"`{forget}`."
    )
