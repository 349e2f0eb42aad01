"""Decides which membership record comes next: the phases READ to ACCEPT of `reconfiguration.py`.

This is classic Paxos on the membership register, with one decision in each epoch.
"""

from polity_cli.core.consensus import epochs, tally
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.reconfiguration_steps import back_off, enter, finish, offer_pages
from polity_cli.core.consensus.voter_list import VoterList

type Next = Step[Reconfiguration]


def prepare(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Start a new attempt, at a ballot above all known ballots."""
    attempt = rng.id()
    number = max(change.highest_round + 1, rng.round_floor())
    change = change._replace(highest_round=number).with_asking(attempt=attempt)
    change = change.with_proposal(ballot=Ballot(number, attempt), attempts=change.proposal.attempts + 1)
    return enter(change, Phase.PREPARE, now_s, codec)


def on_state(change: Reconfiguration, state: m.State, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Handle a reply that shows a voter's membership register."""
    if change.phase not in (Phase.READ, Phase.PREPARE, Phase.ACCEPT):
        return Step(change)
    states = dict(change.proposal.states)
    known = states.get(state.voter)
    states[state.voter] = state if known is None else tally.newer(known, state)
    change = change.with_proposal(states=tuple(sorted(states.items())))
    change = change._replace(highest_round=max(change.highest_round, state.promised.round))
    if change.phase is Phase.READ:
        change = change.with_asking(done_by=frozenset(states))
        if not change.voter_list.is_quorum(change.asking.done_by):
            return Step(change)
        is_started = any(change.has_successor(state) for state in states.values())
        return prepare(change, now_s, rng, codec) if is_started else finish(change, Verdict.NOTHING)
    ballot = change.proposal.ballot
    if change.phase is Phase.PREPARE:
        change = change._replace(inherited=change.inherited.after_prepare(state))
        done_by = tally.promises(states, ballot)
    else:
        showing = tally.select(states, lambda s: change.inherited.is_shown_by(s, change.voter_list))
        done_by = tally.acceptances(states, ballot) & showing
    change = change.with_asking(done_by=done_by)
    if change.voter_list.is_quorum(done_by) and not change.inherited.unheard:
        if change.phase is Phase.ACCEPT:
            return enter(change, Phase.ENTER, now_s, codec)
        return _recover(change, now_s, rng, codec)
    outbid = tally.select(states, lambda s: s.promised > ballot) - done_by
    others = frozenset(e.voter for e in change.voter_list.voters) - outbid
    return Step(change) if change.voter_list.is_quorum(others) else back_off(change, now_s, rng)


def _recover(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Propose the record accepted at the highest ballot among the promises, or else the wanted record."""
    accepted = [
        (state.accepted, state.tenure.holder)
        for voter, state in change.proposal.states
        if voter in change.asking.done_by and change.has_successor(state)
    ]
    if not accepted:
        if change.voter_list.is_joint:
            return _propose(change, change.voter_list.completed(), now_s, codec)
        if change.target is None or change.is_as_wanted:
            return finish(change, Verdict.NOTHING)
        return _propose(change, change.voter_list.joint_with(change.target), now_s, codec)
    digest = bytes.fromhex(max(accepted)[1] or "")
    known = dict(change.proposal.found).get(digest)
    if known is not None:
        return _propose(change, known, now_s, codec)
    return enter(
        change.with_proposal(record_fetch=epochs.RecordFetch(rng.id(), digest)), Phase.LEARN, now_s, codec
    )


def on_page(change: Reconfiguration, page: m.Page, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Handle a page of a record that a voter accepted earlier."""
    record_fetch = change.proposal.record_fetch
    assert record_fetch is not None
    try:
        learned = record_fetch.take(page, codec)
    except ValueError:
        return back_off(change, now_s, rng)
    if learned is None:
        return Step(change)
    if isinstance(learned, epochs.RecordFetch):
        return enter(change.with_proposal(record_fetch=learned), Phase.LEARN, now_s, codec)
    if not change.voter_list.is_followed_by(learned):
        return back_off(change, now_s, rng)
    change = change.with_proposal(
        found=(*change.proposal.found, (record_fetch.digest, learned)), record_fetch=None
    )
    return _propose(change, learned, now_s, codec)


def _propose(change: Reconfiguration, record: VoterList, now_s: float, codec: Codec) -> Next:
    digest = codec.digest(codec.encode_record(record))
    records = tuple((dict(change.proposal.found) | {digest: record}).items())
    return enter(change.with_proposal(record=record, digest=digest, found=records), Phase.OFFER, now_s, codec)


def on_holding(
    change: Reconfiguration, holding: m.Holding, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Count a voter that has stored the record, or send all pages if a voter could not use the delta."""
    if not holding.complete:
        return offer_pages(change, codec)
    change = change.with_done(holding.voter)
    if not change.voter_list.is_quorum(change.asking.done_by):
        return Step(change)
    if not change.voter_list.is_joint:
        change = change.with_proposal(is_sent=True)
    elif change.inherited.exists:
        # Late replies to the prepare must not count: a voter checks the horizon only when it handles
        # an accept.
        change = change.with_asking(attempt=rng.id())
    return enter(change, Phase.ACCEPT, now_s, codec)
