"""Defines what a candidate asks for, and what it gets back."""

from collections.abc import Callable
from typing import NamedTuple

from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.consensus.slot import NO_SLOT
from polity_cli.errors import PolityError


class ElectionRequest(NamedTuple):
    """A request to make this node the holder of a role."""

    role: str
    """The role or seat, spelt as the user typed it."""
    reason: str = ""
    """A comment for the role's log."""
    retry: bool = False
    """Whether to keep asking until the deadline if too few voters are alive."""
    quorum_func: Callable[[int], int] | None = None
    """Maps the number of voters to the votes that are needed. It can only raise the cluster's quorum."""
    slot: str = NO_SLOT
    """An occasion, such as a date. The role is won only if this is later than every slot used so far."""
    leaves_slot_free: bool = False
    """Whether a win leaves the slot unused, until the winner calls `Session.use_slot`."""
    leased: bool = False
    """Whether other nodes may take the role once its lease has expired."""
    mark: bytes = b""
    """A prefix for the claim, which overrides `leased`."""
    checks_eligibility: bool = True
    """Whether a drain or `only_if` keeps this node from a vacancy, and its own lock or job from a success.

    `polity run` makes these checks itself, because it repeats them while it waits (`roles/run/lifecycle.py`).
    """
    notes_holder: bool = True
    """Whether the error for a loss says why and since when the other node holds the role."""
    suggests_take_over: bool = False
    """Whether the error for a loss to a node that is gone suggests --take-over."""


class ElectionResult(NamedTuple):
    """What the voters decided. `error` explains it to the user, and is None if this node holds the role."""

    outcome: Outcome
    error: PolityError | None
