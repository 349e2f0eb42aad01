"""Provides what the commands on a single role share: retries, look-alike names and common JSON keys."""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.core.client.explain import error_of
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.operations.gate import Caller
from polity_cli.errors import NoQuorum, OutcomeUnknown, PolityError


class RoleOutcome(NamedTuple):
    """The outcome of an operation on a role. `error` explains any outcome other than success."""

    role: str
    outcome: Outcome
    error: PolityError | None
    seconds: float

    def answer(self, data: Mapping[str, object], text: str = "", note: str = "") -> Answer:
        """Return the command's answer: `data` plus the keys that json.md lists for all operations."""
        outcome = self.outcome
        data = {
            "role": self.role,
            "outcome": outcome.verdict.value,
            **data,
            "votes": {
                "yes": len(outcome.yes),
                "no": len(outcome.no),
                "required": outcome.required,
                "population": outcome.population,
            },
            "round_trips": outcome.round_trips,
            "seconds": self.seconds,
            "silent": list(outcome.silent),
            "may_take_effect": outcome.may_take_effect,
        }
        return Answer(data, text, self.error, note)


def decide(
    invocation: Invocation,
    purpose: Purpose,
    role: str,
    operation: Callable[..., Outcome],
    *,
    is_exact_name: bool = False,
) -> RoleOutcome:
    """Call `operation(role, deadline=..., retry=...)`, an operation of the session, with retries for --wait.

    If `role` was never used but another role's name looks the same, the user probably meant that role, so the
    operation is repeated on it. `is_exact_name` turns this off.
    """
    session = invocation.session
    retry = invocation.options.wait

    def attempt() -> Outcome:
        with invocation.admitted(Caller.HOLDER if purpose is Purpose.RECALL else Caller.OTHER):
            deadline = invocation.deadline
            outcome = operation(role, deadline=deadline, retry=retry)
            if not is_exact_name and (look_alike := session.meant_instead(role, outcome, deadline)):
                return operation(look_alike, deadline=deadline, retry=retry)
            return outcome

    try:
        outcome = invocation.with_retries(attempt)
    except (NoQuorum, OutcomeUnknown) as error:
        return undecided(invocation, role, error)
    refusal = error_of((purpose, role), outcome, session.voter_list(), session.last_members)
    return RoleOutcome(role, outcome, refusal, invocation.seconds())


def undecided(invocation: Invocation, role: str, error: NoQuorum | OutcomeUnknown) -> RoleOutcome:
    """Describe an error before the operation itself, such as a voter list that could not be read.

    Scripts get the same keys as if the operation had ended that way.
    """
    is_unknown = isinstance(error, OutcomeUnknown)
    verdict = Verdict.UNKNOWN if is_unknown else Verdict.NO_QUORUM
    outcome = Outcome(verdict, None, None, frozenset(), frozenset(), 0, 0, 0, may_take_effect=is_unknown)
    return RoleOutcome(role, outcome, error, invocation.seconds())
