"""Lists what still needs a person or a wait after a rescue. This module does no I/O."""

from collections.abc import Collection, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from polity_cli.client.explain import recall_command
from polity_cli.consensus.drain_marks import roles_in
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.work_locks import PREFIX, is_lock, lock_of
from polity_cli.membership.rescue import Inheritance, Rescued

_DISSOLVE = "polity dissolve --yes"


class PendingKind(StrEnum):
    LEASES = "leases"
    PINNED_NODE = "pinned_node"
    BUSY_NODE = "busy_node"
    LEFT_OUT = "left_out"
    BLOCKED = "blocked"
    INTERRUPTED = "interrupted"
    LOST_HOLDER = "lost_holder"


class PendingStep(NamedTuple):
    """One thing that a rescue leaves open. `text` explains when and where to run `command`."""

    kind: PendingKind
    text: str
    node: str | None = None
    role: str | None = None
    command: str | None = None
    wait_s: int | None = None


def pending_steps(done: Rescued, alive: Collection[str]) -> list[PendingStep]:
    """Return the steps in the order in which to take them. `alive` are the nodes that Serf shows as alive."""
    survivors = {*alive, *done.sources, done.after.node}
    lost = {
        name: tenure
        for name, tenure in done.tenures.items()
        if not (tenure.is_vacant or tenure.is_paused or tenure.holder in survivors)
    }
    steps: list[PendingStep] = []
    if done.inheritance is not None:
        steps += _nodes_that_stay(done.inheritance)
    steps += _blocked_services(lost, done.tenures)
    steps += _roles_of_lost_nodes(roles_in(lost))
    if done.leased_s:
        text = (
            f"Wait about {done.leased_s} s for the old leases to expire. Until then no lock, job or "
            "service starts, and `polity elect --take-over` is refused."
        )
        steps.append(PendingStep(PendingKind.LEASES, text, wait_s=done.leased_s))
    return steps


def _nodes_that_stay(inheritance: Inheritance) -> Iterator[PendingStep]:
    for node in inheritance.pinned:
        text = (
            f"{node} cannot join, because a service is pinned to it. There, stop the service with `systemctl "
            f"restart polity-service@NAME`, and then run `{_DISSOLVE}`."
        )
        yield PendingStep(PendingKind.PINNED_NODE, text, node, command=_DISSOLVE)
    for node in inheritance.busy:
        text = (
            f"{node} joins when its running work has stopped, within about {inheritance.leased_s} s. Until "
            "then, commands on any node may exit with status 8."
        )
        yield PendingStep(PendingKind.BUSY_NODE, text, node, wait_s=inheritance.leased_s)
    for node in inheritance.left_out:
        text = (
            f"{node} did not take part. If it uses polity-hook or an older `polity agent`, run `{_DISSOLVE}` "
            "there."
        )
        yield PendingStep(PendingKind.LEFT_OUT, text, node, command=_DISSOLVE)


def _blocked_services(lost: Mapping[str, Tenure], names: Collection[str]) -> Iterator[PendingStep]:
    seats = {lock_of(name): name for name in names}  # the name of a lock may be a hash
    for name, lock in lost.items():
        seat = seats.get(name, name.removeprefix(PREFIX))
        # A leading space marks a DRBD replica record, or the hash of a role that no survivor knows.
        if is_lock(name) and not seat.startswith(" "):
            command = f"polity service unblock {shell_word(seat)}"
            text = (
                f"{seat} is blocked, because it may still be running on {lock.holder}. Make sure that "
                f"{lock.holder} is powered off, and then run `{command}` with --yes."
            )
            yield PendingStep(PendingKind.BLOCKED, text, lock.holder, seat, command)


def _roles_of_lost_nodes(lost: Mapping[str, Tenure]) -> Iterator[PendingStep]:
    for role, tenure in lost.items():
        node = tenure.holder
        # A leased role needs no recall, because the next process that wants it takes it over.
        if not tenure.is_leased:
            command = recall_command(role, tenure)
            text = f"{node} still holds {role}. To free the role now, run `{command}`."
            yield PendingStep(PendingKind.LOST_HOLDER, text, node, role, command)
        elif tenure.slot != tenure.after_slot:
            text = (
                f"{role} (slot {tenure.slot}) was last seen running on {node}. If it did not finish, "
                "repeat it with `polity run --rerun` or `polity job run`."
            )
            yield PendingStep(PendingKind.INTERRUPTED, text, node, role)
