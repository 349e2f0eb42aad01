"""Compares each field of an operation's outcome with what the voters have stored.

`history.py` judges verdicts, terms and holders by their order. This judge covers the other fields.
"""

from collections.abc import Collection

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.horizon import NO_CLAIM
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.checkers.operation import Violation

JUDGED_ELSEWHERE = {"verdict", "previous_holder", "chosen"}
"""By `history.py`, and by the simulation's monitors."""


def fields_of(outcome: Outcome, voter_list: VoterList, stored: Collection[Tenure]) -> dict[str, bool]:
    """Whether each field is true. `voter_list` is the operation's last one, `stored` all accepted tenures."""
    voters = {entry.voter for entry in voter_list.voters}
    return {
        "tenure": outcome.tenure is None or _is_stored(outcome.tenure, outcome.verdict, stored),
        "yes": outcome.yes <= voters,
        "refusal": outcome.refusal is None,  # the proposer never sets it
        "no": outcome.no <= voters - outcome.yes,
        "required": outcome.required >= voter_list.current.q,
        "population": outcome.population == len(voters),
        "round_trips": outcome.round_trips > 0 or not outcome.yes,
        "silent": set(outcome.silent) <= {entry.node for entry in voter_list.voters},
        "may_take_effect": outcome.may_take_effect == (outcome.verdict is Verdict.UNKNOWN),
    }


def check_answer(name: str, outcome: Outcome, voter_list: VoterList, stored: Collection[Tenure]) -> None:
    """Raise Violation unless every field of the outcome is true."""
    if wrong := [field for field, is_true in fields_of(outcome, voter_list, stored).items() if not is_true]:
        raise Violation(f"S3: {name} reports a wrong {' and '.join(wrong)}: {outcome!r}")


def _is_stored(tenure: Tenure, verdict: Verdict, stored: Collection[Tenure]) -> bool:
    if tenure in stored or not tenure.term or tenure.claim == NO_CLAIM:  # no operation made the last two
        return True
    # An overtaken transfer restores its tenure from the next vacancy, which lacks the older claim and slot.
    return verdict is Verdict.TRANSFERRED and any(
        tenure == each._replace(after=each.after[:ID_BYTES], after_slot=each.slot) for each in stored
    )
