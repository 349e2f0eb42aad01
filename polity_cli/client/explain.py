"""The errors that report an outcome to an operator, each with what to do next."""

from collections.abc import Collection, Mapping

from polity_cli.consensus.bootstrap import BootstrapOutcome, BootstrapVerdict
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.names import invisible_in
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.reconfiguration_state import ReconfigurationOutcome, ReconfigurationVerdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    FoundingRefused,
    GuardFailed,
    LostElection,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    RoleUnfilled,
    SlotTaken,
    Unfit,
)
from polity_cli.transport.port import Node

_TRY_AGAIN = "this command cannot take effect later, so it is safe to try again; see `polity voters`"


def error_of(
    order: tuple[Purpose, str], outcome: Outcome, electorate: Electorate, members: Collection[Node] = ()
) -> PolityError | None:
    """The error for the outcome of an operation on a role; None if the operation has succeeded.

    With `members`, the nodes that Serf shows, the error also says if the holder is not alive.
    """
    purpose, role = order
    tenure = outcome.tenure
    silent = ", ".join(outcome.silent)
    match outcome.verdict:
        case Verdict.LOST:
            assert tenure is not None
            assert tenure.holder is not None
            gone = gone_word(tenure, members)
            why = "is gone for good" if gone else "should not hold it"
            return LostElection(
                f"{tenure.holder} holds {role} (term {tenure.term}){gone}",
                holder=tenure.holder,
                term=tenure.term,
                is_gone=bool(gone),
                hint=f"if {tenure.holder} {why}, `{recall_words(role, tenure)}` empties the role",
            )
        case Verdict.TAKEN:
            assert tenure is not None
            return slot_taken(role, tenure)
        case Verdict.GUARD:
            assert tenure is not None
            if purpose is Purpose.FORGET:
                return GuardFailed(
                    f"{tenure.holder} holds {role} (term {tenure.term}), so it was not forgotten",
                    hint=f"empty it first: `{recall_words(role, tenure)}`",
                )
            return GuardFailed(
                f"{role} is held by {tenure.holder} in term {tenure.term}, so nothing was "
                + ("transferred" if purpose is Purpose.TRANSFER else "recalled"),
                hint="the holder or term you named is out of date: look with "
                f"`polity who {shell_word(role)}` before you try again",
            )
        case Verdict.VACANT:
            if tenure is not None and tenure.is_unused:
                error = never_held(role, is_forgotten=tenure.is_forgotten)
                if purpose is Purpose.FORGET:
                    error.hint = "there is nothing to forget; `polity roles` lists all roles"
                return error
            where = " on the node that should hold it" if purpose is Purpose.TRANSFER else ""
            return RoleUnfilled(
                f"nobody holds {role}", hint=f"`polity elect {shell_word(role)}`{where} fills it"
            )
        case Verdict.NO_QUORUM:
            lack = f"{outcome.required} of {outcome.population} voters are needed"
            lack += f"; no answer from {silent}" if silent else ""
            return NoQuorum(f"no quorum for {role}: {lack}", lack=lack, hint=_TRY_AGAIN)
        case Verdict.UNKNOWN:
            doing = {Purpose.ELECT: "election", Purpose.FORGET: "removal"}.get(purpose, purpose.value)
            why = f"; no answer from {silent}" if silent else ""
            if tenure is not None:
                why = f"; the role has gone on to term {tenure.term} since"
            return OutcomeUnknown(
                f"it is not known whether the {doing} for {role} took effect{why}",
                # A query alone does not settle it, as its quorum may consist of voters that recorded nothing.
                hint="some voters may have recorded it, and a later command may still complete it. Ask "
                f"`polity who {shell_word(role)}` once {electorate.current.q} voters answer; if that shows "
                "no change, the same command again settles it",
            )
    return None


def gone_word(tenure: Tenure, members: Collection[Node]) -> str:
    """The words to add to the name of a holder if Serf does not show its node alive."""
    if tenure.holder is None or not members:
        return ""
    word = next((node.status for node in members if node.name == tenure.holder), "no member")
    return "" if word in ("alive", "leaving") else f", and is {word} in Serf"


def recall_words(role: str, tenure: Tenure) -> str:
    """The command that recalls a role only from this holder in this term."""
    assert tenure.holder is not None
    return f"polity recall --holder {shell_word(tenure.holder)} --term {tenure.term} {shell_word(role)}"


def never_held(role: str, known: str = "", *, is_forgotten: bool = False) -> RoleUnfilled:
    """The error for a role that was never held, perhaps a mistyped name. `known` ends the sentence."""
    return RoleUnfilled(
        f"nobody ever held {role}{', or it was forgotten' if is_forgotten else ''}{known}",
        hint=f"`polity roles` lists those there are; `polity elect {shell_word(role)}` fills it",
    )


def slot_taken(role: str, tenure: Tenure) -> SlotTaken:
    """The error for a slot that was used already, or that comes before a used one."""
    by = f", and {tenure.holder} holds it" if tenure.holder else ""
    return SlotTaken(
        f"{role} was filled for the slot {tenure.slot} already (term {tenure.term}{by})",
        hint="each slot is used once, and never after a later one: nothing to do, unless a clock or the slot "
        "is wrong",
    )


def error_of_founding(outcome: BootstrapOutcome, status: Mapping[str, str], namespace: str) -> PolityError:
    """The error for a founding that failed. `status` has Serf's status of each node that should vote."""

    def say(names: tuple[str, ...]) -> str:
        return ", ".join(f"{n} ({status[n]})" if n in status else n for n in names)

    match outcome.verdict:
        case BootstrapVerdict.UNKNOWN:
            return OutcomeUnknown(
                "it is not known whether the polity was founded: no acceptance seen from "
                f"{say(outcome.missing)}",
                hint="run `polity found` again: it completes this founding or finds it completed",
            )
        case BootstrapVerdict.CLONED if len(outcome.missing) == 1:
            return FoundingRefused(
                f"{outcome.missing[0]} answers with two voter ids",
                hint="two ledgers are in use there: hook and agent must have the same POLITY_STATE_DIR",
            )
        case BootstrapVerdict.CLONED:
            return FoundingRefused(
                f"these nodes have one and the same voter id: {', '.join(outcome.missing)}",
                hint="one ledger was copied; move the copy's ledger away, then found again",
            )
        case BootstrapVerdict.CLASH if outcome.other is None:
            return FoundingRefused(
                "another founding is under way and did not end in time",
                hint="wait for it, or run `polity found` again",
            )
        case BootstrapVerdict.CLASH:
            theirs = ", ".join(e.node for e in outcome.other.voters) if outcome.other else ""
            return FoundingRefused(
                f"a founding with other voters may have been completed: {theirs}; "
                f"this one wants {', '.join(outcome.mine)}",
                hint="bring all of them into this cluster and found again, or move the ledgers of the nodes "
                "in the way to another place",
            )
    return FoundingRefused(
        f"no answer from {say(outcome.missing)}; all {len(outcome.mine)} nodes with the voters' "
        "tag must answer a founding",
        hint="start the voter there; `polity doctor` on that node shows what is missing. If a node should "
        f"not vote, remove its tag {namespace}=voter. If it is gone for good, remove the node from Serf with "
        "`serf force-leave -prune NODE`",
    )


def error_of_change(outcome: ReconfigurationOutcome, *, in_doubt: bool) -> PolityError:
    """The error for a change of the electorate that was not completed.

    `in_doubt` says that an earlier attempt of the same change may still take effect.
    """
    roll = outcome.electorate.current
    silent = f"; no answer from {', '.join(outcome.silent)}" if outcome.silent else ""
    match outcome.verdict:
        case ReconfigurationVerdict.NO_QUORUM if outcome.carried and not in_doubt:
            return NoQuorum(
                f"the time was too short for the change of the electorate; {len(outcome.carried)} roles are "
                f"prepared for it{silent}",
                hint="run the same command again: it continues from there",
            )
        case ReconfigurationVerdict.NO_QUORUM if not in_doubt:
            return NoQuorum(
                f"no quorum for a change of the electorate: {roll.q} of {roll.n} voters are needed{silent}",
                hint=_TRY_AGAIN,
            )
        case ReconfigurationVerdict.UNFINISHED:
            return OutcomeUnknown(
                f"the change of the electorate is not complete{silent}",
                hint="until it is, each decision needs a quorum of the old and one of the new voters. Run "
                "`polity voters sync` on any node to complete it. If a role was forgotten, this needs voters "
                "that know `polity forget`: upgrade polity on all nodes",
            )
    return change_in_doubt(silent)


def change_in_doubt(silent: str = "") -> OutcomeUnknown:
    """The error for a change of the electorate that may still take effect."""
    return OutcomeUnknown(
        f"it is not known whether the change was decided{silent}",
        hint="run the same command again: it completes what was begun, then does the rest",
    )


def blocked(answer: int, population: int, needed: int) -> Unfit:
    """The error for a change after which too few voters would answer."""
    return Unfit(
        f"not done: this would leave {population} voters, of which {answer} answer and {needed} are needed; "
        f"nothing could be decided until {needed - answer} more do",
        hint="start their voters first: `polity voters` shows who is silent",
    )


def shell_word(role: str) -> str:
    """The name of a role as an argument of a command, quoted for the shell if necessary."""
    if all(c.isalnum() or c in "-_./" for c in role):
        word = role
    elif role.isprintable() and invisible_in(role) is None:
        word = "'" + role.replace("'", "'\\''") + "'"
    else:
        visible = (
            c if c.isprintable() and c not in "'\\" and invisible_in(c) is None else f"\\U{ord(c):08x}"
            for c in role
        )
        word = f"$'{''.join(visible)}'"
    return f"-- {word}" if role.startswith("-") else word
