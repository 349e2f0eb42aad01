"""Explains a change of the electorate that was not completed."""

from polity_cli.client.explain import TRY_AGAIN
from polity_cli.consensus.reconfiguration_state import (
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
    """The error for a change of the electorate that was not completed.

    `in_doubt` says that an earlier attempt of the same change may still take effect.
    """
    roll = outcome.electorate.current
    silent = f"; no answer from {', '.join(outcome.silent)}" if outcome.silent else ""
    prepared = len(outcome.carried) + outcome.tombstones
    match outcome.verdict:
        case ReconfigurationVerdict.NO_QUORUM if prepared and not in_doubt:
            return NoQuorum(
                f"the time was too short for the change of the electorate; {prepared} roles are "
                f"prepared for it{silent}",
                hint=Hint(
                    "run the same command again: it continues from there",
                    for_library="try again: it continues from there",
                ),
            )
        case ReconfigurationVerdict.NO_QUORUM if not in_doubt:
            return NoQuorum(
                f"no quorum for a change of the electorate: {roll.q} of {roll.n} voters are needed{silent}",
                hint=TRY_AGAIN,
            )
        case ReconfigurationVerdict.UNFINISHED:
            return OutcomeUnknown(
                f"the change of the electorate is not complete{silent}",
                hint="until it is, each decision needs a quorum of the old and one of the new voters. Run "
                "`polity voters sync` on any node to complete it. If that fails although the voters answer, "
                "upgrade polity on all nodes",
            )
    return change_in_doubt(silent)


def change_in_doubt(silent: str = "") -> OutcomeUnknown:
    """The error for a change of the electorate that may still take effect."""
    return OutcomeUnknown(
        f"it is not known whether the change was decided{silent}",
        hint=Hint(
            "run the same command again: it completes the interrupted change, then does the rest",
            for_library="try again: it completes the interrupted change, then does the rest",
        ),
    )


def blocked(answer: int, population: int, needed: int) -> Unfit:
    """The error for a change after which too few voters would answer."""
    return Unfit(
        f"not done: this would leave {population} voters, of which {answer} answer and {needed} are needed; "
        f"nothing could be decided until {needed - answer} more do",
        hint="start their voters first: `polity voters` shows who is silent",
    )
