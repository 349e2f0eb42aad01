"""Defines the results of a run's steps (`lifecycle.py`).

Each step takes the result of the previous one, so the type checker rejects code that skips a step.
"""

from collections import Counter
from typing import NamedTuple, NewType

from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import RunSpec


class ChosenSeat(NamedTuple):
    """It is this run's turn to request the seat in `spec`."""

    spec: RunSpec


class Locked(NamedTuple):
    """Step 1 is done: no other run on this node can lock the seat."""

    spec: RunSpec
    lock: RunLock


class Won(NamedTuple):
    """A quorum has given the seat to this run, in a new term. Earlier work may still be running."""

    held: HeldRole


class Permitted(NamedTuple):
    """Step 2 is done: a quorum has also confirmed, since the win, that no drain or pause applies."""

    held: HeldRole
    earlier_until_s: float = 0.0
    """When the work of all earlier terms must have ended, by `boottime_s`; 0 until step 3 has asked."""


class Free(NamedTuple):
    """Step 3 is done: the work of all earlier terms has ended. The role may have been lost meanwhile."""

    held: HeldRole
    earlier_until_s: float


Confirmed = NewType("Confirmed", HeldRole)
"""Step 4 is done: a quorum has recorded a lease, and then confirmed the role. Work starts only with this."""


class RunProgress:
    """What a run has achieved so far. The steps record it at once, because an error may end the attempt."""

    def __init__(self, role: str) -> None:
        self.role = role
        """The voters' spelling of the role, which is also the name of its first seat."""
        self.seat = role
        """The name of the seat of the latest attempt."""
        self.stage: Won | Permitted | None = None
        """The result from which the next attempt resumes. Steps 3 and 4 are always repeated."""
        self.ended_up_to: Counter[str] = Counter()
        """For each seat, the term up to which no command is running on this node."""
        self.was_released = False
        self._free_term: tuple[bytes, str, int] | None = None

    @property
    def held(self) -> HeldRole | None:
        """The role, once it is won. Any thread may read this."""
        stage = self.stage
        return None if stage is None else stage.held

    @property
    def is_free(self) -> bool:
        """Whether the role is won and all earlier commands are known to have ended."""
        held = self.held
        return held is not None and _term_of(held) == self._free_term

    def note_free(self, held: HeldRole) -> None:
        """Record that all earlier commands have ended, and that the one of this term has not started."""
        self.ended_up_to[held.spec.role] = held.tenure.term
        self._free_term = _term_of(held)


def _term_of(held: HeldRole) -> tuple[bytes, str, int]:
    """Identify a term. Its number alone repeats in other seats, and after a new bootstrap."""
    return held.voter_list.polity, held.spec.role, held.tenure.term
