"""Invariants of S1 and S2 that need no history: of one voter's register, and of any two chosen tenures.

The monitors of simulations check them while a schedule runs, the model checkers in every state.
"""

from collections.abc import Callable

from polity_cli.core.consensus.ballot import CLASSIC
from polity_cli.core.consensus.horizon import NO_CLAIM
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.checkers.operation import Violation


def check_register(voter: str, before: Register, after: Register) -> None:
    """Raise Violation if a voter forgets something, or accepts above its promise."""
    for what in ("promised", "accepted", "confirmed_ballot"):
        if getattr(after, what) < getattr(before, what):
            raise Violation(
                f"S1: {what} sinks at {voter} from {getattr(before, what)} to {getattr(after, what)}"
            )
    if after.promised < after.accepted:
        raise Violation(
            f"S1: {voter} accepted {after.tenure} at {after.accepted}, and promised {after.promised}"
        )


def is_use(before: Tenure, after: Tenure) -> bool:
    """True if the second is the same tenure after its holder has used a slot."""
    is_unused = not before.is_vacant and before.slot == before.after_slot
    return is_unused and after != before and before._replace(slot=after.slot) == after


def conflict(
    one: Chosen, other: Chosen, operation_of: Callable[[bytes], object] = lambda claim: claim
) -> str:
    """Which promise is broken if both of these are chosen for one role, and how; "" if none is.

    `operation_of` tells to which operation a claim belongs.
    """
    low, high = sorted((one, other), key=lambda chosen: (chosen.tenure.term, chosen.ballot))
    before, after = low.tenure, high.tenure
    both = f"{before!r} at {low.ballot} and {after!r} at {high.ballot}"
    if before == after or (is_use(before, after) and low.ballot < high.ballot):
        return ""
    if before.term == after.term or low.ballot == high.ballot:
        return f"S1: two tenures are chosen for one term or ballot: {both}"
    if before.claim not in (b"", NO_CLAIM) and operation_of(before.claim) == operation_of(after.claim):
        return f"S3: one operation takes effect twice: {both}"
    if low.ballot > high.ballot:
        return f"S2: the term falls: {both}"
    # `after` is the claim of the tenure before, and in a filled tenure also that of the last but one.
    follows = after.after[: len(before.claim)] == before.claim
    if before.term + 1 == after.term and not follows:
        return f"S2: the later tenure does not follow the earlier one: {both}"
    is_last_but_one = after.is_vacant or after.after[len(after.claim) :] == before.claim
    if 0 < before.term == after.term - 2 and not is_last_but_one:
        return f"S2: the later tenure does not come two terms after the earlier one: {both}"
    return ""


def check_parity(chosen: Chosen) -> None:
    """Raise Violation unless exactly the vacancies have even terms."""
    if chosen.tenure.is_vacant != (chosen.tenure.term % 2 == 0):
        raise Violation(f"S2: vacancies have even terms, and {chosen.tenure!r} is chosen at {chosen.ballot}")


def without_fast_vote(register: Register) -> Register:
    """The register with the vacancy that a fast vote was cast on, in place of the vote."""
    base = register.accepted._replace(kind=CLASSIC)
    return register._replace(accepted=base, tenure=register.tenure.vacancy_before())
