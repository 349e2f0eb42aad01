"""Waits for what becomes of a tie on this node, once `polity service add` has started its supervisor."""

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

from polity_cli.consensus.shell import shell_line
from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State
from polity_cli.units.definition import Definition
from polity_cli.units.members.addresses import Address
from polity_cli.units.members.members import UNCHECKED
from polity_cli.units.supervisor.bulletin import BLOCKED, RUNS, STANDS_BY, UNFIT
from polity_cli.units.tie import Tie

_LOOK_S = 0.1
"""How often to look whether the node has won the role or stands by. Each look costs a process."""


class Outcome(StrEnum):
    RUNNING = "running"
    STANDING_BY = "standing_by"
    WAITING = "waiting"


class Result(NamedTuple):
    outcome: Outcome
    text: str


def await_outcome(tie: Tie, definition: Definition, node: str, deadline: Deadline, stop: Stop) -> Result:
    """Wait until the members run, or the node stands by. Raises Unfit if neither will happen."""
    names = [tie.supervisor, *definition.units]
    tied = f"{definition.text} is tied to {definition.role}"
    journal = f"`journalctl {' '.join(f'-u {shell_line([name])}' for name in names)}`"
    has_held = False
    while True:
        supervisor, *units = systemd.show(names, ["StatusText", "ActiveState", "SubState"])
        status = supervisor["StatusText"]
        holds = status.startswith(RUNS)
        if holds and _are_all_here(definition, units):
            return Result(Outcome.RUNNING, f"{node} holds {definition.role}, and runs {definition.text}")
        if (has_held and not holds) or supervisor["SubState"] in ("auto-restart", "failed", "dead"):
            raise Unfit(f"{tied}, but does not start", hint=f"{journal} says why")
        if status.startswith(STANDS_BY):
            return Result(Outcome.STANDING_BY, f"{node} is {status}")
        if status.startswith(UNFIT):
            hint = "the node stands by as soon as that is corrected"
            raise Unfit(f"{tied}, but {node} {status}", hint=hint)
        if _is_blocked(status) or not deadline.left_s() or stop.wait(_LOOK_S):
            why = "is still starting" if holds or not status else f"does not run yet; polity says: {status}"
            return Result(Outcome.WAITING, f"{tied}, and {why}. {journal} shows the progress")
        has_held = has_held or holds


def _are_all_here(definition: Definition, units: Sequence[State]) -> bool:
    if any(unit["ActiveState"] != "active" for unit in units):
        return False
    return all(Address(text).present() for text in definition.addresses)


def _is_blocked(status: str) -> bool:
    """Return whether the supervisor has seen a member that it cannot end. A first look may only be slow."""
    return status.startswith(BLOCKED) and UNCHECKED not in status
