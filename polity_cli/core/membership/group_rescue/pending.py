"""Lists what still needs a person or a wait after a rescue. This module does no I/O."""

from collections.abc import Collection, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.client.explain import recall_command
from polity_cli.core.consensus.drain_marks import drained_in, roles_in
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import PREFIX, is_lock, lock_of
from polity_cli.core.membership.rescue import Inheritance, Rescued
from polity_cli.system.shell import shell_word

_DISSOLVE = "polity dissolve --yes"
_MIRROR = " mirror "
"""Starts the name of a DRBD replica record, after the prefix of work locks."""


class PendingKind(StrEnum):
    LEASES = "leases"
    PINNED_NODE = "pinned_node"
    BUSY_NODE = "busy_node"
    LEFT_OUT = "left_out"
    BLOCKED = "blocked"
    INTERRUPTED = "interrupted"
    LOST_HOLDER = "lost_holder"
    DRAINED = "drained"
    MIRROR = "mirror"
    UNKNOWN_LEASES = "unknown_leases"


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
        if not done.inheritance.knows_leases:
            steps.append(_unknown_leases(done.leased_s))
        steps += _nodes_that_stay(done.inheritance)
    steps += _blocked_services(lost, done.tenures)
    steps += _roles_of_lost_nodes(lost)
    steps += _drains_of_lost_nodes(lost)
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
            f"restart polity-service@NAME`, and run `{_DISSOLVE}` when the old leases have expired. The "
            "service then stays stopped until you run `polity unpin NAME`."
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
            f"{node} did not take part. If it uses polity-hook, or does not follow, run `{_DISSOLVE}` there."
        )
        yield PendingStep(PendingKind.LEFT_OUT, text, node, command=_DISSOLVE)


def _blocked_services(lost: Mapping[str, Tenure], names: Collection[str]) -> Iterator[PendingStep]:
    seats = {lock_of(name): name for name in names}  # the name of a lock may be a hash
    for name, lock in lost.items():
        if not is_lock(name):
            continue
        node = lock.holder
        seat = seats.get(name, name.removeprefix(PREFIX))
        if seat.startswith(_MIRROR):
            text = (
                f"It is no longer known which replica of the DRBD resource {seat.removeprefix(_MIRROR)} is "
                "up to date. If only one is left, see `polity service accept-loss --help` on its node."
            )
            yield PendingStep(PendingKind.MIRROR, text)
        elif seat.startswith(" "):  # the hash of a role that no survivor knows
            text = (
                f"A service whose name is not known may still be running on {node}. Make sure that {node} is "
                "powered off, and then unblock the service that `polity status` shows as blocked."
            )
            yield PendingStep(PendingKind.BLOCKED, text, node)
        else:
            command = f"polity service unblock {shell_word(seat)}"
            text = (
                f"{seat} is blocked, because it may still be running on {node}. Make sure that {node} is "
                f"powered off, and then run `{command}` with --yes."
            )
            yield PendingStep(PendingKind.BLOCKED, text, node, seat, command)


def _roles_of_lost_nodes(lost: Mapping[str, Tenure]) -> Iterator[PendingStep]:
    """List leased roles too, because a tenure does not show whether the next process will take it over."""
    for role, tenure in roles_in(lost).items():
        node = tenure.holder
        command = recall_command(role, tenure)
        if not tenure.kind.expires:
            text = f"{node} still holds {role}. To free the role now, run `{command}`."
            yield PendingStep(PendingKind.LOST_HOLDER, text, node, role, command)
        elif tenure.has_used_slot:
            text = (
                f"{role} (slot {tenure.slot}) was last seen running on {node}. If it did not finish, "
                f"`polity status` shows how to repeat it. If it uses --no-take-over, first run `{command}`."
            )
            yield PendingStep(PendingKind.INTERRUPTED, text, node, role)
        elif lock_of(role) not in lost:  # a managed service always takes over, once it is unblocked
            text = (
                f"{node} still holds {role}. If you have turned failover off, for example with "
                f"--no-take-over, free it with `{command}`."
            )
            yield PendingStep(PendingKind.LOST_HOLDER, text, node, role, command)


def _drains_of_lost_nodes(lost: Mapping[str, Tenure]) -> Iterator[PendingStep]:
    for node in drained_in(lost):
        command = f"polity undrain {shell_word(node)}"
        text = (
            f"{node} is still drained, and so is any new node with that name. To end that, run `{command}`."
        )
        yield PendingStep(PendingKind.DRAINED, text, node, command=command)


def _unknown_leases(leased_s: int) -> PendingStep:
    text = (
        "No voter has survived, so it is not known which locks, jobs and services are still running. New "
        f"ones wait {leased_s} s, and those that were already waiting also wait for their own lease. If you "
        "use a longer lease, make sure now that the lost nodes are powered off."
    )
    return PendingStep(PendingKind.UNKNOWN_LEASES, text)
