"""Builds the messages for each phase of a membership change, and moves between the phases."""

from polity_cli.core.consensus import carry_over, epochs, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import (
    PhaseRequest,
    Reconfiguration,
    ReconfigurationOutcome,
)
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure

_YIELD_S = (0.5, 2.0)
"""The back-off range: one to four resend intervals, enough for another coordinator to finish its step."""
_MAX_YIELD_FACTOR = 4
"""Repeated back-offs grow up to this multiple of the first back-off."""


def messages(change: Reconfiguration, codec: Codec) -> tuple[m.Query, ...]:
    """Return the messages of the current phase."""
    head = (change.attempt, change.voter_list.polity, change.voter_list.epoch)
    match change.phase:
        case Phase.READ:
            return (m.Read(*head, VOTER_LIST),)
        case Phase.PREPARE:
            return (m.Prepare(*head, VOTER_LIST, change.proposal.ballot),)
        case Phase.LEARN:
            assert change.proposal.record_fetch is not None
            return (change.proposal.record_fetch.message,)
        case Phase.OFFER | Phase.ENTER:
            delta = _delta(change, codec) if change.asking.asks == 1 else None
            return _pages(change, codec) if delta is None else (delta,)
        case Phase.ACCEPT:
            known = horizon.packed(change.inherited.sent_in(change.voter_list))
            value = Tenure(change.voter_list.epoch + 1, change.proposal.digest.hex(), change.claim, known)
            return (m.Accept(*head, VOTER_LIST, change.proposal.ballot, value),)
        case Phase.LIST:
            # The change waits for the new voters' lists only if it asks for ballots. It needs those lists,
            # because a promise without an acceptance makes a voter refuse a horizon.
            kind = m.ListBallots if change.message_bytes or change.inherited.exists else m.ListRoles
            return (kind(*head, change.roles.after),)
        case Phase.CARRY:
            return tuple(
                message for carry in change.carries for message in carry_over.messages(change, carry)
            )
        case Phase.SURVEY:
            return (m.ListLeases(*head),)
        case Phase.LEASE if change.roles.leases:
            return (m.RenewMany(*head, change.roles.lease_page.sent),)
        case Phase.LEASE:
            return (m.Renew(*head, VOTER_LIST, change.node, 0, change.roles.leased_s),)
    raise AssertionError(f"nothing is asked while {change.phase.value}")


def _pages(change: Reconfiguration, codec: Codec) -> tuple[m.Offer, ...]:
    """Return the messages that offer the next record."""
    return epochs.offers(change.attempt, change.successor, codec, chosen=change.phase is Phase.ENTER)


def _delta(change: Reconfiguration, codec: Codec) -> m.Delta | None:
    """Return the next record as one message, for voters that have the current record, as most do."""
    is_chosen = change.phase is Phase.ENTER
    return epochs.delta(change.attempt, change.voter_list, change.successor, codec, chosen=is_chosen)


def enter(change: Reconfiguration, phase: Phase, now_s: float, codec: Codec) -> Step[Reconfiguration]:
    """Start a phase: send its messages, and reset the count of replies."""
    asking = PhaseRequest(change.attempt, asks=1, wake_at_s=now_s + change.wait_s)
    change = change._replace(phase=phase, asking=asking).with_proposal(states=())
    return Step(change, messages(change, codec))


def offer_missing(change: Reconfiguration, refusal: m.Refusal, codec: Codec) -> Step[Reconfiguration]:
    """Offer the record that a voter lacks, and resend the messages of the phase."""
    if change.phase is Phase.YIELD:
        return Step(change)
    if refusal.reason == m.NO_RECORD:
        offered = _pages(change, codec)
    else:
        offered = epochs.offers(refusal.attempt, change.voter_list, codec, chosen=True)
    return _offer_once(change, (*offered, *messages(change, codec)))


def offer_pages(change: Reconfiguration, codec: Codec) -> Step[Reconfiguration]:
    """Offer the whole record to a voter that could not use the delta, because it lacks the current record."""
    if change.asking.asks > 1 or _delta(change, codec) is None:
        return Step(change)
    return _offer_once(change, _pages(change, codec))


def _offer_once(change: Reconfiguration, send: tuple[m.Query, ...]) -> Step[Reconfiguration]:
    """Send at most one offer per wait. An offer goes to all voters, so it serves every voter that asks."""
    if change.asking.has_offered:
        return Step(change)
    return Step(change.with_asking(has_offered=True), send, again=True)


def back_off(change: Reconfiguration, now_s: float, rng: Randomness) -> Step[Reconfiguration]:
    """Wait for another node that is changing the membership."""
    low, high = _YIELD_S
    # Each PREPARE outbids the other nodes. A growing back-off lets one coordinator finish.
    wait_s = (low + (high - low) * rng.jitter()) * min(2 ** (change.proposal.attempts - 1), _MAX_YIELD_FACTOR)
    return Step(change._replace(phase=Phase.YIELD).with_asking(wake_at_s=now_s + wait_s))


def finish(change: Reconfiguration, verdict: Verdict) -> Step[Reconfiguration]:
    """Finish the operation with this verdict."""
    silent = tuple(e.node for e in change.voter_list.voters if e.voter not in change.answered)
    if change.asking.asks <= 1 or change.phase is Phase.YIELD:
        silent = ()  # the voters had no time to reply
    is_in_doubt = verdict in (Verdict.UNFINISHED, Verdict.UNKNOWN)
    is_undecided = is_in_doubt or verdict is Verdict.NO_QUORUM
    forgotten = set(change.roles.forgotten)
    outcome = ReconfigurationOutcome(
        verdict,
        change.voter_list,
        may_take_effect=is_in_doubt or (verdict is Verdict.OVERTAKEN and change.proposal.is_sent),
        carried=tuple(role for role in dict.fromkeys(change.roles.carried) if role not in forgotten),
        silent=silent if is_undecided else (),
        tombstones=len(forgotten),
    )
    return Step(change._replace(phase=Phase.DONE, outcome=outcome))
