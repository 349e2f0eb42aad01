"""Builds the errors for a change to the voter list that did not complete."""

from polity_cli.core.client.explain import TRY_AGAIN
from polity_cli.core.consensus.reconfiguration_state import (
    ReconfigurationOutcome,
    ReconfigurationVerdict,
)
from polity_cli.errors import (
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    Unfit,
)
from polity_cli.hints import Hint


def error_of_change(outcome: ReconfigurationOutcome, *, in_doubt: bool) -> PolityError:
    """Return the error for a change to the voter list that was not completed.

    `in_doubt` says that an earlier attempt of the same change may still take effect.
    """
    voter_set = outcome.voter_list.current
    silent = f"; no answer from {', '.join(outcome.silent)}" if outcome.silent else ""
    prepared = len(outcome.carried) + outcome.tombstones
    match outcome.verdict:
        case ReconfigurationVerdict.NO_QUORUM if prepared and not in_doubt:
            return NoQuorum(
                f"timed out while changing the voter list; {prepared} roles have been prepared so "
                f"far{silent}",
                hint=Hint(
                    "run the same command again to continue",
                    for_library="try again to continue",
                ),
            )
        case ReconfigurationVerdict.NO_QUORUM if not in_doubt:
            return NoQuorum(
                "no quorum to change the voter list: "
                f"{voter_set.q} of {voter_set.n} voters are needed{silent}",
                hint=TRY_AGAIN,
            )
        case ReconfigurationVerdict.UNFINISHED:
            return OutcomeUnknown(
                f"the change to the voter list is not complete{silent}",
                hint="run `polity voters sync` on any node to complete it. Until then, every election "
                "needs a quorum of both the old and the new voters",
            )
    return change_in_doubt(silent)


def change_in_doubt(silent: str = "") -> OutcomeUnknown:
    """Return the error for a change to the voter list that may still take effect."""
    return OutcomeUnknown(
        f"it is not known whether the voter list was changed{silent}",
        hint=Hint(
            "run the same command again; it completes any interrupted change first",
            for_library="try again; any interrupted change is completed first",
        ),
    )


def blocked(answer: int, population: int, needed: int) -> Unfit:
    """Return the error for a change after which too few voters would answer."""
    return Unfit(
        f"refusing a change that would lose the quorum: it would leave {population} voters, of which "
        f"{answer} are reachable and {needed} are needed",
        hint=f"bring at least {needed - answer} more online first; `polity voters` shows which are "
        "unreachable",
    )
