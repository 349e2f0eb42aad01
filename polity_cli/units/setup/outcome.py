"""Waits for what becomes of a tie on this node, once `polity service add` has started its supervisor."""

from enum import StrEnum
from typing import NamedTuple

from polity_cli.consensus.shell import shell_line
from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import ActiveState
from polity_cli.units.definition import Definition
from polity_cli.units.members.addresses import Address
from polity_cli.units.setup.supervisor_state import look_at
from polity_cli.units.supervisor.record import Mode
from polity_cli.units.tie import Tie

_POLL_S = 0.1
"""How often to look whether the node has won the role or stands by. Each poll costs a process."""


class AddOutcome(StrEnum):
    RUNNING = "running"
    STANDING_BY = "standing_by"
    WAITING = "waiting"


class AddResult(NamedTuple):
    outcome: AddOutcome
    text: str


def await_outcome(
    tie: Tie, definition: Definition, node: str, deadline: Deadline, stop: Stop, *, is_fresh: bool = False
) -> AddResult:
    """Wait until the members run, or the node stands by. Raises Unfit if neither will happen.

    If the supervisor `is_fresh`, each term that it has had was an attempt to carry out this command.
    """
    names = [tie.supervisor, *definition.units]
    subject = f"the group {definition.text}" if len(definition.members) > 1 else definition.text
    tied = f"{subject} is tied to {definition.role}"
    journal = f"`journalctl {' '.join(f'-u {shell_line([name])}' for name in names)}`"
    has_held = False
    while True:
        why = "is still starting"
        if supervisor := look_at(tie):
            record = supervisor.record
            if supervisor.holds and _are_all_here(definition):
                return AddResult(
                    AddOutcome.RUNNING, f"{node} holds {definition.role}, and runs {definition.text}"
                )
            stands_by = record.mode is Mode.STANDING_BY and record.is_waiting
            if stands_by and is_fresh and record.has_held:
                has_held = True  # between two polls
            if (has_held and not supervisor.holds) or not supervisor.is_active:
                raise Unfit(f"{tied}, but does not start", hint=f"{journal} says why")
            if stands_by:
                return AddResult(AddOutcome.STANDING_BY, f"{node} is {record.text}")
            if record.mode is Mode.STOPPED and definition.services:
                start = shell_line(["systemctl", "start", definition.services[-1]])
                return AddResult(
                    AddOutcome.WAITING, f"{tied}, but was stopped on {node}. To stand by, run `{start}`"
                )
            if record.mode is Mode.UNFIT:
                hint = "the node stands by as soon as that is corrected"
                raise Unfit(f"{tied}, but {node} {record.text}", hint=hint)
            if record.text and not supervisor.holds:
                why = f"does not run yet; polity says: {record.text}"
            if record.left and not record.is_unchecked:  # a first poll may only be slow
                break
            has_held = supervisor.holds
        if not deadline.left_s() or stop.wait(_POLL_S):
            break
    return AddResult(AddOutcome.WAITING, f"{tied}, and {why}. {journal} shows the progress")


def _are_all_here(definition: Definition) -> bool:
    units = systemd.show(definition.units, ["ActiveState"]) if definition.units else []
    if any(unit["ActiveState"] != ActiveState.ACTIVE for unit in units):
        return False
    return all(Address(text).present() for text in definition.addresses)
