"""The operations that the judges judge, as their users saw them."""

from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus.operation import Purpose, Verdict


class Violation(AssertionError):
    """A promise is broken; the text says which one, and how it shows."""


class Undecided(RuntimeError):
    """A judge found no answer in time. This counts as a failure."""


class Effect(Enum):
    """Whether an operation changed the role: it did, it did not and never will, or it is not known."""

    YES = "ok"
    NO = "no"
    UNKNOWN = "unknown"


class Operation(NamedTuple):
    """One operation as its user saw it.

    `term` and `holder` are of the tenure that it reported, `reported_claim` is that tenure's claim and
    `claim` its own, if known. `guard_holder` and `guard_term` are the guards of a recall or a transfer, which
    is `to` a node. `ended` counts only if a tenure was reported.
    """

    name: str
    role: str
    purpose: Purpose
    node: str
    started: float
    ended: float
    verdict: Verdict
    term: int | None = None
    holder: str | None = None
    previous_holder: str | None = None
    guard_holder: str | None = None
    guard_term: int | None = None
    claim: bytes | None = None
    reported_claim: bytes | None = None
    to: str | None = None

    @property
    def candidate(self) -> str:
        """The node that holds the role if this operation takes effect and fills it."""
        return self.node if self.to is None else self.to

    @property
    def effect(self) -> Effect:
        if self.verdict in (Verdict.WON, Verdict.RECALLED, Verdict.TRANSFERRED, Verdict.FORGOTTEN):
            return Effect.YES
        changes_nothing = self.purpose is Purpose.QUERY
        return Effect.UNKNOWN if self.verdict is Verdict.UNKNOWN and not changes_nothing else Effect.NO

    @property
    def reports(self) -> bool:
        """Whether it reported a tenure, which must be true."""
        return self.verdict not in (Verdict.UNKNOWN, Verdict.NO_QUORUM)

    def __str__(self) -> str:
        guards = [f"if {guard}" for guard in (self.guard_holder, self.guard_term) if guard is not None]
        to = [] if self.to is None else ["to", self.to]
        what = " ".join([self.purpose.value, *to, *guards, "by", self.node])
        outcome = self.verdict.value
        if self.reports:
            outcome += f", term {self.term} {self.holder or 'vacant'}"
        if self.previous_holder is not None:
            outcome += f" after {self.previous_holder}"
        end = "" if self.effect is Effect.UNKNOWN else f"{self.ended:.3f}"
        return f"{self.name} ({what}, {self.started:.3f}..{end}: {outcome})"
