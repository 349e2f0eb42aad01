"""Converts the outcome of an operation into an error message with a suggested next step."""

from collections.abc import Collection

from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import MANUAL, PAUSED, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import Node
from polity_cli.errors import (
    Drained,
    GuardFailed,
    LostElection,
    NoQuorum,
    OutcomeUnknown,
    Paused,
    PolityError,
    RoleUnfilled,
    SlotTaken,
)
from polity_cli.hints import Hint
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.shell import shell_option, shell_word

ADD_TAKE_OVER = "To replace such a holder automatically, add --take-over"
BOTH_QUORUMS = "the voter list is changing, so a quorum of both the old and the new voters is needed"
TRY_AGAIN = (
    "the request is not pending, so it is safe to try again; run `polity voters` to see which voters are down"
)


def error_of(
    order: tuple[Purpose, str],
    outcome: Outcome,
    voter_list: VoterList,
    members: Collection[Node] = (),
    *,
    suggests_take_over: bool = False,
) -> PolityError | None:
    """Return the error for the outcome of an operation on a role, or None if it succeeded.

    With `members`, the nodes that Serf shows, the error also says if the holder is not alive.
    `suggests_take_over` adds that option to the hint for such a holder.
    """
    purpose, role = order
    tenure = outcome.tenure
    silent = ", ".join(outcome.silent)
    match outcome.verdict:
        case Verdict.LOST if tenure is not None and tenure.is_paused:
            return paused(role, tenure)
        case Verdict.LOST:
            assert tenure is not None
            assert tenure.holder is not None
            gone = gone_word(tenure, members)
            hint = f"only one node can hold a role; `polity log {shell_word(role)}` shows its history"
            if tenure.has_survivors or (gone and tenure.kind.forbids_take_over):
                hint = manual_release_hint(role, tenure)
            elif gone:
                recall = recall_command(role, tenure)
                hint = f"if {tenure.holder} is permanently down, release the role with `{recall}`"
                if suggests_take_over:
                    hint += f". {ADD_TAKE_OVER}"
            return LostElection(
                f"{tenure.holder} holds {role} (term {tenure.term}){gone}",
                holder=tenure.holder,
                term=tenure.term,
                is_gone=bool(gone),
                hint=outcome.refusal or hint,
            )
        case Verdict.TAKEN:
            assert tenure is not None
            return slot_taken(role, tenure)
        case Verdict.GUARD:
            assert tenure is not None
            if purpose is Purpose.FORGET and tenure.is_paused:
                return GuardFailed(
                    f"{role} is paused, so it was not forgotten",
                    hint="stop the job or service on all nodes first, and then run `polity resume "
                    f"{shell_word(role)}`",
                )
            if tenure.stands_for_pause:
                return GuardFailed(
                    f"{role} is paused, and only a resume ends a pause; nothing was changed",
                    hint=paused(role, tenure).hint,
                )
            if purpose is Purpose.FORGET:
                return GuardFailed(
                    f"{tenure.holder} holds {role} (term {tenure.term}), so it was not forgotten",
                    hint=f"release the role first: `{recall_command(role, tenure)}`",
                )
            return GuardFailed(
                f"{role} is held by {tenure.holder} in term {tenure.term}, so nothing was "
                + ("transferred" if purpose is Purpose.TRANSFER else "recalled"),
                hint="the holder or term that you specified is out of date; check `polity who "
                f"{shell_word(role)}` before you try again",
            )
        case Verdict.VACANT:
            if tenure is not None and tenure.is_unused:
                error = never_held(role, is_forgotten=tenure.is_forgotten)
                if purpose is Purpose.FORGET:
                    error.hint = "there is nothing to forget; `polity roles` lists all roles"
                return error
            return RoleUnfilled(f"nobody holds {role}", hint=why_vacant(role))
        case Verdict.NO_QUORUM:
            needed = f"{outcome.required} of {outcome.population} voters are needed"
            lack = BOTH_QUORUMS if voter_list.is_joint else needed
            lack += f"; no answer from {silent}" if silent else ""
            return NoQuorum(f"no quorum for {role}: {lack}", lack=lack, hint=TRY_AGAIN)
        case Verdict.UNKNOWN:
            operation_name = {Purpose.ELECT: "election", Purpose.FORGET: "removal"}.get(
                purpose, purpose.value
            )
            why = f"; no answer from {silent}" if silent else ""
            if tenure is not None:
                why = f"; the role has since moved on to term {tenure.term}"
            return OutcomeUnknown(
                f"it is not known whether the {operation_name} for {role} took effect{why}",
                # A query alone is not conclusive, because its quorum may consist of voters that recorded
                # nothing.
                hint="some voters may have recorded it, and "
                + Hint(
                    "a later command may still complete it",
                    for_library="a later operation may still complete it",
                )
                + f". Run `polity who {shell_word(role)}` once {voter_list.current.q} voters are reachable; "
                "if it shows no change, "
                + Hint(
                    "run the same command again to get a definite result",
                    for_library="repeat the call to get a definite result",
                ),
            )
    return None


def paused(role: str, tenure: Tenure) -> Paused:
    """Return the error for an election for a paused role."""
    hint = (
        "`polity status` shows when and why it was paused; to continue, run `polity resume "
        f"{shell_word(role)}`"
    )
    return Paused(f"{role} is paused", holder=PAUSED, term=tenure.term, hint=hint)


def gone_word(tenure: Tenure, members: Collection[Node]) -> str:
    """Return the text to append to a holder's name if Serf does not report its node as alive."""
    if tenure.holder is None or tenure.is_paused or not members:
        return ""
    status = next((node.status for node in members if node.name == tenure.holder), "no member")
    return "" if status in (MemberStatus.ALIVE, MemberStatus.LEAVING) else f", and is {status} in Serf"


def recall_command(role: str, tenure: Tenure) -> str:
    """Return the command that takes a role from this holder, normally a recall of only this term."""
    assert tenure.holder is not None
    if tenure.is_pinned:  # the request for a disk pin may have replaced a pause, which a recall would lose
        return f"polity unpin {shell_word(role)}"
    return f"polity recall {shell_option('--holder', tenure.holder)} --term {tenure.term} {shell_word(role)}"


def manual_release_hint(role: str, tenure: Tenure) -> str:
    """Return the hint for a lock that forbids a take-over, and whose holder no longer renews it."""
    why = "runs as another user"
    future = (
        ". To fail over in future, and accept the risk of two copies, add --take-over to every command for "
        "this role"
    )
    if tenure.has_survivors:
        why = "has outlived its `polity run` (see the agent's log there)"
    elif tenure.claim.startswith(MANUAL):
        why, future = "has --no-take-over", ""
    return (
        f"no node takes over, because the command on {tenure.holder} {why}, and may still be running. Once "
        f"it has stopped, run `{recall_command(role, tenure)}`{future}"
    )


def never_held(role: str, known: str = "", *, is_forgotten: bool = False) -> RoleUnfilled:
    """Return the error for a role that was never held, perhaps because its name is mistyped.

    `known` is appended to the message.
    """
    return RoleUnfilled(
        f"nobody ever held {role}{', or it was forgotten' if is_forgotten else ''}{known}",
        hint="`polity roles` lists the existing roles",
    )


def why_vacant(role: str) -> str:
    """Return the hint for a vacant role.

    It never suggests `polity elect`, which would lock out a job or a service. Any role might belong to one:
    a `polity run` process records its role's use only once it has started.
    """
    log = f"`polity log {shell_word(role)}`"
    return f"a job or a service holds its role only while it runs; {log} shows why it is vacant"


def slot_taken(role: str, tenure: Tenure) -> SlotTaken:
    """Return the error for a slot that was used already, or that comes before a used one."""
    by = f", and {tenure.holder} holds it" if tenure.holder else ""
    return SlotTaken(
        f"{role} has already used the slot {tenure.slot} (term {tenure.term}{by})",
        hint="each slot runs only once, and never after a later one; no action is needed unless a clock or "
        "the slot is wrong",
    )


def leaving_error(node: str) -> Drained:
    """Return the error for an attempt to give a role to a node that is leaving."""
    return Drained(
        f"{node} is leaving the cluster",
        hint=f"`polity leave` was run on {node}; to undo that, run `polity leave --cancel` there",
    )
