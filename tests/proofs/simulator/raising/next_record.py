"""Decides the next record. The last record of a change carries the horizon."""

from polity_cli.core.consensus import epochs, horizon, tally
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.simulator.raising.reconfiguration_state import Reconfiguration
from tests.proofs.simulator.raising.reconfiguration_steps import back_off, enter, finish, offer_pages

Next = Step[Reconfiguration]


def prepare(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Start a new attempt, at a ballot above all known ballots."""
    attempt = rng.id()
    number = max(change.highest_round + 1, rng.round_floor())
    change = change._replace(
        attempt=attempt, ballot=Ballot(number, attempt), highest_round=number, attempts=change.attempts + 1
    )
    return enter(change, Phase.PREPARE, now_s, codec)


def on_state(change: Reconfiguration, state: m.State, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Handle a reply that shows a voter's register of the voter list."""
    if change.phase not in (Phase.READ, Phase.PREPARE, Phase.ACCEPT):
        return Step(change)
    states = dict(change.states)
    known = states.get(state.voter)
    states[state.voter] = state if known is None else tally.newer(known, state)
    change = change._replace(
        states=tuple(sorted(states.items())), highest_round=max(change.highest_round, state.promised.round)
    )
    if change.phase is Phase.READ:
        change = change._replace(done_by=frozenset(states))
        if not change.voter_list.is_quorum(change.done_by):
            return Step(change)
        is_started = any(change.has_successor(state) for state in states.values())
        return prepare(change, now_s, rng, codec) if is_started else finish(change, Verdict.NOTHING)
    if change.phase is Phase.PREPARE:
        highest = max(s.confirmed_ballot for s in states.values())
        above = horizon.merged(change.horizon, highest)
        promised = tally.promises(states, change.ballot)
        change = change._replace(done_by=promised, horizon=above, raises_horizon=above > highest)
        # A voter does not list the roles that it has deleted, and may be the only voter with its horizon.
        change = change._replace(unheard=change.unheard - {state.voter})
    else:
        # Only the last record of a change carries the horizon. A voter may have missed an earlier horizon.
        above = change.horizon if change.voter_list.is_joint else ZERO
        knowing = tally.select(states, lambda s: s.confirmed_ballot >= above)
        change = change._replace(done_by=tally.acceptances(states, change.ballot) & knowing)
    if change.voter_list.is_quorum(change.done_by) and not change.unheard:
        if change.phase is Phase.ACCEPT:
            return enter(change, Phase.ENTER, now_s, codec)
        return _recover(change, now_s, rng, codec)
    outbid = tally.select(states, lambda s: s.promised > change.ballot) - change.done_by
    others = frozenset(e.voter for e in change.voter_list.voters) - outbid
    return Step(change) if change.voter_list.is_quorum(others) else back_off(change, now_s, rng)


def _recover(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Propose the record accepted at the highest ballot among the promises, or else the wanted record."""
    accepted = [
        (state.accepted, state.tenure.holder)
        for voter, state in change.states
        if voter in change.done_by and change.has_successor(state)
    ]
    if not accepted:
        if change.voter_list.is_joint:
            return _propose(change, change.voter_list.completed(), now_s, codec)
        if change.target is None or change.is_as_wanted:
            return finish(change, Verdict.NOTHING)
        return _propose(change, change.voter_list.joint_with(change.target), now_s, codec)
    digest = bytes.fromhex(max(accepted)[1] or "")
    known = dict(change.found).get(digest)
    if known is not None:
        return _propose(change, known, now_s, codec)
    return enter(
        change._replace(record_fetch=epochs.RecordFetch(rng.id(), digest)), Phase.LEARN, now_s, codec
    )


def on_page(change: Reconfiguration, page: m.Page, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Handle a page of a record that a voter accepted earlier."""
    assert change.record_fetch is not None
    try:
        learned = change.record_fetch.take(page, codec)
    except ValueError:
        return back_off(change, now_s, rng)
    if learned is None:
        return Step(change)
    if isinstance(learned, epochs.RecordFetch):
        return enter(change._replace(record_fetch=learned), Phase.LEARN, now_s, codec)
    if not change.voter_list.is_followed_by(learned):
        return back_off(change, now_s, rng)
    change = change._replace(found=(*change.found, (change.record_fetch.digest, learned)), record_fetch=None)
    return _propose(change, learned, now_s, codec)


def _propose(change: Reconfiguration, record: VoterList, now_s: float, codec: Codec) -> Next:
    digest = codec.digest(codec.encode_record(record))
    found = change.found if digest in dict(change.found) else (*change.found, (digest, record))
    return enter(change._replace(record=record, digest=digest, found=found), Phase.OFFER, now_s, codec)


def on_holding(
    change: Reconfiguration, holding: m.Holding, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Count a voter that has stored the record, or send all pages if a voter could not use the delta."""
    if not holding.complete:
        return offer_pages(change, codec)
    change = change._replace(done_by=change.done_by | {holding.voter})
    if not change.voter_list.is_quorum(change.done_by):
        return Step(change)
    change = change._replace(proposed=change.proposed or not change.voter_list.is_joint)
    if change.voter_list.is_joint and change.horizon != ZERO:
        # Late replies to the prepare must not count: a voter may have stored the horizon before its upgrade,
        # and checks the horizon only when it handles an accept.
        change = change._replace(attempt=rng.id())
    return enter(change, Phase.ACCEPT, now_s, codec)
