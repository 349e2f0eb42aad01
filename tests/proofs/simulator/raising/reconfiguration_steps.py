"""The messages of each phase, and the transitions between the phases."""

from polity_cli.core.consensus import epochs, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationOutcome
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from tests.proofs.simulator.raising import carry_over
from tests.proofs.simulator.raising.reconfiguration_state import OwnPhase, Reconfiguration

_YIELD_S = (0.5, 2.0)
_LONGEST_YIELD = 4
"""Repeated back-offs grow up to this multiple of the first back-off."""


def messages(change: Reconfiguration, codec: Codec) -> tuple[m.Query, ...]:
    """The messages of the current phase."""
    head = (change.attempt, change.voter_list.polity, change.voter_list.epoch)
    match change.phase:
        case Phase.READ:
            return (m.Read(*head, VOTER_LIST),)
        case Phase.PREPARE:
            return (m.Prepare(*head, VOTER_LIST, change.ballot),)
        case Phase.LEARN:
            assert change.record_fetch is not None
            return (change.record_fetch.message,)
        case Phase.OFFER | Phase.ENTER:
            delta = _delta(change, codec) if change.asks == 1 else None
            return _pages(change, codec) if delta is None else (delta,)
        case Phase.ACCEPT:
            known = horizon.packed(change.horizon) if change.voter_list.is_joint else b""
            value = Tenure(change.voter_list.epoch + 1, change.digest.hex(), change.claim, known)
            return (m.Accept(*head, VOTER_LIST, change.ballot, value),)
        case Phase.LIST:
            return (
                m.ListBallots(*head, change.after)
                if change.message_bytes
                else m.ListRoles(*head, change.after),
            )
        case OwnPhase.PROMISE:
            return (m.Prepare(*head, VOTER_LIST, change.promise),)
        case Phase.CARRY:
            return tuple(
                message for carry in change.carries for message in carry_over.messages(change, carry)
            )
        case Phase.LEASE:
            return (m.Renew(*head, VOTER_LIST, change.node, 0, change.leased_s),)
    raise AssertionError(f"nothing is asked while {change.phase.value}")


def _pages(change: Reconfiguration, codec: Codec) -> tuple[m.Offer, ...]:
    """The messages that offer the next record."""
    return epochs.offers(change.attempt, change.successor, codec, chosen=change.phase is Phase.ENTER)


def _delta(change: Reconfiguration, codec: Codec) -> m.Delta | None:
    """The next record in one message, for voters that have stored the current record, as most have."""
    is_chosen = change.phase is Phase.ENTER
    return epochs.delta(change.attempt, change.voter_list, change.successor, codec, chosen=is_chosen)


def enter(change: Reconfiguration, phase: Phase, now_s: float, codec: Codec) -> Step[Reconfiguration]:
    """Start a phase: send its messages, and reset the count of replies."""
    change = change._replace(
        phase=phase,
        states=(),
        done_by=frozenset(),
        has_offered=False,
        asks=1,
        round_trips=change.round_trips + 1,
        wake_at_s=now_s + change.wait_s,
    )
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
    if change.asks > 1 or _delta(change, codec) is None:
        return Step(change)
    return _offer_once(change, _pages(change, codec))


def _offer_once(change: Reconfiguration, send: tuple[m.Query, ...]) -> Step[Reconfiguration]:
    """Send at most one offer per wait. An offer goes to all voters, so it serves every voter that asks."""
    if change.has_offered:
        return Step(change)
    return Step(change._replace(has_offered=True), send, again=True)


def back_off(change: Reconfiguration, now_s: float, rng: Randomness) -> Step[Reconfiguration]:
    """Wait for another node that is changing the voter list."""
    low, high = _YIELD_S
    # Each PREPARE outbids the other nodes. A growing back-off lets one coordinator finish.
    wait_s = (low + (high - low) * rng.jitter()) * min(2 ** (change.attempts - 1), _LONGEST_YIELD)
    return Step(change._replace(phase=Phase.YIELD, wake_at_s=now_s + wait_s))


def finish(change: Reconfiguration, verdict: Verdict) -> Step[Reconfiguration]:
    """Finish the operation with this verdict."""
    silent = tuple(e.node for e in change.voter_list.voters if e.voter not in change.answered)
    if change.asks <= 1 or change.phase is Phase.YIELD:
        silent = ()  # the voters had no time to reply
    is_in_doubt = verdict in (Verdict.UNFINISHED, Verdict.UNKNOWN)
    is_undecided = is_in_doubt or verdict is Verdict.NO_QUORUM
    outcome = ReconfigurationOutcome(
        verdict,
        change.voter_list,
        may_take_effect=is_in_doubt or (verdict is Verdict.OVERTAKEN and change.proposed),
        carried=tuple(dict.fromkeys(change.carried)),
        silent=silent if is_undecided else (),
    )
    return Step(change._replace(phase=Phase.DONE, outcome=outcome))
