"""Implements the Paxos proposer for elections, recalls, transfers and queries (see `machine.py`).

    READ     reads the role from a quorum; a settled tenure may already be the answer
    STAND    only in the first attempt of an election: asks for votes in the fast round, and for promises
    PREPARE  collects promises
    ACCEPT   applies the operation to the tenure recovered from the promises; asks voters to accept the result
    YIELD    other proposers are active or voters are slow: backs off for a random time, then READs
    DONE     has an outcome

    start ──► READ ──► STAND ──► ACCEPT ──► DONE        any phase but DONE and YIELD ──► YIELD ──► READ
      └──────────────►   └──► PREPARE ──┘               READ (vacant, or unsettled three times) ──► PREPARE

An operation READs first if the local ledger shows nothing to do, or if Serf shows too few voters alive: votes
without a quorum stay on record, and another operation may complete them later, whereas nothing of an
operation that has only read can take effect. Forgetting always READs first, so that an unknown role stays
unknown. A *final* recall, by which `polity run` releases a role that a killed process left held, always goes
through ACCEPT, which supersedes that process's undecided elections.

A ballot's round is at least the time of day in milliseconds. So a candidate whose ledger missed a term still
outbids that term's ballot, and learns that its fast-round proposal has lost. A wrong clock may cause an
UNKNOWN outcome.

The reported outcome is always correct, because:

- A verdict other than UNKNOWN is reported only if it is certain: a quorum accepted the result (ACCEPT), a
  fast quorum voted for the result (STAND), a quorum replied NO (STAND), or the states of a quorum settle the
  tenure (READ).
- An abandoned attempt may still take effect (see `verdicts.py`). While that is possible, READ reports HELD,
  LOST or VACANT only if all attempts proposed the same term and the settled tenure has that term: a term has
  only one tenure, so the attempts have lost. In all other cases the operation goes through ACCEPT at a ballot
  above its earlier attempts, after which those attempts can no longer take effect.
- An attempt belongs to one epoch. If there is a newer epoch, the operation continues there with a new attempt
  (`enter_epoch`), and reuses neither ballots nor replies.
"""

from collections.abc import Collection

from polity_cli.core.consensus import epochs, tally, verdicts
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.messages import Register, Reply, State
from polity_cli.core.consensus.operation import (
    OperationPhase,
    Order,
    Outcome,
    Proposer,
    Purpose,
    RetryTiming,
    Verdict,
)
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList

_MAX_WAIT_FACTOR = 8


def start(
    order: Order,
    voter_list: VoterList,
    *,
    local: Register | None,
    alive: Collection[bytes] | None,
    now_s: float,
    rng: Randomness,
    pace: RetryTiming = RetryTiming(),  # noqa: B008 - immutable
) -> Step[Proposer]:
    """Start an operation.

    `local` is the role's register in this node's own ledger, or None. It only saves a round trip, and never
    decides the outcome. `alive` are the voters that Serf shows alive, or None if that is not known.
    """
    everyone = frozenset(e.voter for e in voter_list.voters)
    op = Proposer(order, voter_list, pace, everyone if alive is None else everyone & frozenset(alive))
    if local is not None:
        op = op._replace(highest_round=_highest_round(local))
    if not _is_quorum(op, op.alive):
        return _read(op, now_s, rng)
    match order.purpose:
        case Purpose.ELECT:
            base = verdicts.local_vacancy(local)
            if base is None or base.tenure.has_had(order.slot) or not order.fills_vacancy:
                return _read(op, now_s, rng)
            return _prepare(op, now_s, rng) if voter_list.is_joint else _stand(op, base, now_s, rng)
        case Purpose.RECALL | Purpose.TRANSFER | Purpose.USE:
            seems_needless = (
                local is not None and not order.final and verdicts.verdict(op, local.tenure) is not None
            )
            return _read(op, now_s, rng) if seems_needless else _prepare(op, now_s, rng)
        case Purpose.QUERY | Purpose.FORGET:
            return _read(op, now_s, rng)


def enter_epoch(op: Proposer, voter_list: VoterList, now_s: float, rng: Randomness) -> Step[Proposer]:
    """Continue in a newer epoch with a new attempt.

    Replies of the old epoch no longer count. A proposal of the old epoch may still take effect until its
    voters have left that epoch, and the membership change may carry the proposal over.
    """
    pending = verdicts.pending_terms(op)
    op = op._replace(
        voter_list=voter_list, alive=frozenset(e.voter for e in voter_list.voters), pending=pending
    )
    return _read(op, now_s, rng)


def on_reply(
    op: Proposer, node: str, reply: Reply, now_s: float, rng: Randomness, codec: Codec
) -> Step[Proposer]:
    """Handle a node's reply.

    A voter's state counts only if it comes from the node that the membership record lists for it. From any
    other node, it comes from a copy of the voter's ledger.
    """
    if op.phase is OperationPhase.DONE:
        return Step(op)
    if isinstance(reply, State):
        is_listed = op.voter_list.node_of(reply.voter) == node
        return on_state(op, reply, now_s, rng) if is_listed else Step(op)
    request = None if op.phase is OperationPhase.YIELD else op.message
    return epochs.on_reply(
        op, node, reply, request, lambda op, newer: enter_epoch(op, newer, now_s, rng), rng, codec
    )


def on_state(op: Proposer, state: State, now_s: float, rng: Randomness) -> Step[Proposer]:
    """Handle a voter's state. Ignores voters that are not listed, and replies to other attempts."""
    if (
        op.phase is OperationPhase.DONE
        or state.attempt != op.attempt
        or op.voter_list.node_of(state.voter) is None
        or (state.polity, state.epoch) != (op.voter_list.polity, op.voter_list.epoch)
    ):
        return Step(op)
    states = dict(op.states)
    known = states.get(state.voter)
    states[state.voter] = state if known is None else tally.newer(known, state)
    op = op._replace(
        states=tuple(sorted(states.items())),
        highest_round=max(op.highest_round, _highest_round(state)),
    )
    if known is None and op.phase is not OperationPhase.YIELD and not _is_quorum(op, states):
        # Replies arrive one by one, so the other voters are probably busy: wait longer before resending.
        op = op._replace(wake_at_s=max(op.wake_at_s, now_s + op.pace.ask_again_s))
    match op.phase:
        case OperationPhase.READ:
            return _after_read(op, now_s, rng)
        case OperationPhase.STAND:
            return _after_stand(op, now_s, rng)
        case OperationPhase.PREPARE:
            return _after_prepare(op, now_s, rng)
        case OperationPhase.ACCEPT:
            return _after_accept(op, now_s, rng)
        case _:  # YIELD: late replies may still decide the ballot, unless they answer a READ
            decided = _decided(op) if op.ballot.proposer == op.attempt else None
            return Step(op) if decided is None else decided


def wake(
    op: Proposer,
    now_s: float,
    rng: Randomness,
    alive: Collection[bytes] | None = None,
    codec: Codec | None = None,
) -> Step[Proposer]:
    """Resend the request, continue with the replies so far, or start a new attempt. `codec` is unused."""
    if op.phase is OperationPhase.DONE:
        return Step(op)
    op = op._replace(has_offered=False)
    if (fetch := epochs.fetch_again(op, now_s + op.pace.ask_again_s)) is not None:
        return fetch
    op = op._replace(record_fetch=None, fetches=0)
    if alive is not None:
        op = op._replace(alive=frozenset(alive))
    if op.phase is OperationPhase.YIELD:
        return _read(op, now_s, rng)
    answered = _is_quorum(op, frozenset(dict(op.states)))
    if not answered and op.asks >= 2 and not op.order.retry and not _is_quorum(op, op.alive):
        return give_up(op)
    if op.phase is OperationPhase.READ and answered:
        return _not_settled(op, now_s, rng)
    if op.phase is OperationPhase.STAND and _is_quorum(op, tally.promises(dict(op.states), op.ballot)):
        return _accept(op, now_s, rng)
    if op.asks >= op.pace.asks and op.phase is not OperationPhase.READ:
        return _yield(op, now_s, rng)
    op = op._replace(asks=op.asks + 1)
    op = op._replace(wake_at_s=now_s + op.pace.ask_again_s * _wait_factor(op))
    return Step(op, (op.message,), again=True)


def give_up(op: Proposer) -> Step[Proposer]:
    """Stop the operation: UNKNOWN if an attempt may still take effect, else NO_QUORUM."""
    if op.phase is OperationPhase.DONE:
        return Step(op)
    is_pending = verdicts.pending_terms(op) is not None
    return _done(op, Verdict.UNKNOWN if is_pending else Verdict.NO_QUORUM, None)


def _enter(op: Proposer, phase: OperationPhase, now_s: float) -> Step[Proposer]:
    op = op._replace(phase=phase, states=(), asks=1, round_trips=op.round_trips + 1)
    op = op._replace(wake_at_s=now_s + op.pace.ask_again_s * _wait_factor(op))
    return Step(op, (op.message,))


def _wait_factor(op: Proposer) -> int:
    """Return the backoff factor for waits, which grows with the number of attempts and resends.

    A hook starts a process for each request. Voters that have fallen behind would never catch up if all
    operations kept resending at the initial rate.
    """
    return max(1, min(max(op.attempts, op.asks - 1), _MAX_WAIT_FACTOR))


def _read(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    return _enter(op._replace(attempt=rng.id()), OperationPhase.READ, now_s)


def _new_ballot(op: Proposer, rng: Randomness) -> Proposer:
    attempt = rng.id()
    number = max(op.highest_round + 1, rng.round_floor())
    return op._replace(
        attempt=attempt,
        ballot=Ballot(number, attempt),
        highest_round=number,
        attempts=op.attempts + 1,
        stood=None,
        proposal=None,
        verdict=None,
    )


def _stand(op: Proposer, base: Chosen, now_s: float, rng: Randomness) -> Step[Proposer]:
    tenure = verdicts.applied(op.order, base.tenure)
    op = _new_ballot(op, rng)._replace(base=base, stood=tenure, proposal=tenure)
    return _enter(op, OperationPhase.STAND, now_s)


def _prepare(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    # PREPARE may outbid another proposer. Reset `unsettled`, so that it takes two more reads without a
    # settled tenure before `_not_settled` outbids again.
    return _enter(_new_ballot(op, rng)._replace(unsettled=1), OperationPhase.PREPARE, now_s)


def _accept(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    current = tally.current_of(dict(op.states), op.voter_list, op.ballot)
    verdict = verdicts.verdict(op, current)
    proposal = current
    if verdict is None:
        proposal = verdicts.applied(op.order, current)
        verdict = verdicts.DONE[op.order.purpose]
        op = op._replace(previous_holder=current.holder)
    return _enter(op._replace(proposal=proposal, verdict=verdict), OperationPhase.ACCEPT, now_s)


def _yield(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    wait_s = op.pace.yield_min_s + (op.pace.yield_max_s - op.pace.yield_min_s) * rng.jitter()
    op = op._replace(
        pending=verdicts.pending_terms(op),
        phase=OperationPhase.YIELD,
        wake_at_s=now_s + wait_s * _wait_factor(op),
    )
    return Step(op)


def _after_read(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    states = dict(op.states)
    answered = frozenset(states)
    if not _is_quorum(op, answered):
        return Step(op)
    chosen = tally.settled(states, op.voter_list)
    if chosen is None:
        if answered >= op.alive:
            return _not_settled(op, now_s, rng)
        return Step(op._replace(wake_at_s=min(op.wake_at_s, now_s + op.pace.grace_s)))
    verdict = verdicts.verdict(op, chosen.tenure)
    if verdicts.has_lost_its_term(op, chosen.tenure):
        op = op._replace(pending=None)
    if op.order.final:
        # Only an ACCEPT at a higher ballot supersedes the earlier operations of this node.
        return _prepare(op, now_s, rng)
    if verdict is None:
        if op.order.purpose is Purpose.ELECT and not op.attempts and not op.voter_list.is_joint:
            return _stand(op, chosen, now_s, rng)
        return _prepare(op, now_s, rng)
    is_own = verdict in verdicts.DONE.values() or verdict is Verdict.UNKNOWN
    may_report = is_own or op.pending in (None, (chosen.tenure.term, chosen.tenure.term))
    acceptors = tally.select(states, lambda s: s.tenure == chosen.tenure)
    if verdict is Verdict.WON and len(acceptors) < op.order.at_least:
        may_report = False  # chosen by the quorum rule, but with fewer votes than this operation wants
    if not may_report:
        return _prepare(op, now_s, rng)
    missed = any(s.confirmed_ballot < chosen.ballot for s in states.values())
    agree = tally.select(states, lambda s: s.accepted <= chosen.ballot)
    against = verdict in (Verdict.LOST, Verdict.VACANT, Verdict.GUARD, Verdict.TAKEN)
    return _done(
        op,
        verdict,
        chosen.tenure,
        yes=frozenset() if against else agree,
        no=agree if against else frozenset(),
        chosen=chosen if missed else None,
    )


def _not_settled(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    op = op._replace(unsettled=op.unsettled + 1)
    # Another proposal is in flight. Completing it here would outbid its proposer, so first give that proposer
    # time to finish.
    if op.unsettled < op.pace.reads:
        return _yield(op, now_s, rng)
    return _prepare(op, now_s, rng)


def _after_stand(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    if (decided := _decided(op)) is not None:
        return decided
    assert op.stood is not None
    states = dict(op.states)
    yes = tally.votes(states, op.base.ballot, op.stood)
    noes = tally.noes(states, op.base.ballot, op.ballot)
    if op.voter_list.is_quorum(noes):
        newest = max((states[v] for v in noes), key=lambda s: s.confirmed_ballot).confirmed
        verdict = verdicts.verdict(op, newest)
        assert verdict is not None, "a NO names a holder"
        return _done(op, verdict, newest, no=noes)
    leading_votes = tally.most_votes(states, op.base.ballot)
    if op.voter_list.is_fast_quorum(leading_votes) and leading_votes != yes:
        # Another candidate has won this term. A term has one tenure, so this stand cannot win any more.
        winner = states[min(leading_votes)].tenure
        verdict = verdicts.verdict(op, winner)
        assert verdict is not None, "a candidate's tenure has a holder"
        return _done(op, verdict, winner, no=leading_votes)
    silent = frozenset(e.voter for e in op.voter_list.voters) - frozenset(states)
    promised = tally.promises(states, op.ballot)
    if _is_quorum(op, promised):
        # The missing votes may still give some candidate a fast quorum: wait briefly for them.
        if not op.voter_list.is_fast_quorum(leading_votes | (silent & op.alive), at_least=op.order.at_least):
            return _accept(op, now_s, rng)
        return Step(op._replace(wake_at_s=min(op.wake_at_s, now_s + op.pace.grace_s)))
    reachable = (
        op.voter_list.is_fast_quorum(leading_votes | silent),
        op.voter_list.is_quorum(noes | silent),
        _is_quorum(op, promised | silent),
    )
    return Step(op) if any(reachable) else _yield(op, now_s, rng)


def _after_prepare(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    states = dict(op.states)
    if _is_quorum(op, tally.promises(states, op.ballot)):
        return _accept(op, now_s, rng)
    outbid = tally.select(states, lambda s: s.promised > op.ballot)
    return _unless_outbid(op, outbid, now_s, rng)


def _after_accept(op: Proposer, now_s: float, rng: Randomness) -> Step[Proposer]:
    if (decided := _decided(op)) is not None:
        return decided
    outbid = tally.select(dict(op.states), lambda s: s.accepted != op.ballot and s.promised > op.ballot)
    return _unless_outbid(op, outbid, now_s, rng)


def _decided(op: Proposer) -> Step[Proposer] | None:
    """Return the final step if enough voters have accepted the last proposal of this ballot, or else None."""
    states = dict(op.states)
    if op.verdict is not None:
        assert op.proposal is not None
        accepted = tally.acceptances(states, op.ballot)
        if _is_quorum(op, accepted):
            return _done(op, op.verdict, op.proposal, yes=accepted, chosen=Chosen(op.ballot, op.proposal))
    elif op.stood is not None:
        yes = tally.votes(states, op.base.ballot, op.stood)
        if op.voter_list.is_fast_quorum(yes, at_least=op.order.at_least):
            chosen = Chosen(op.base.ballot.fast, op.stood)
            return _done(
                op, Verdict.WON, op.stood, yes=yes, required=op.voter_list.fast_quorum, chosen=chosen
            )
    return None


def _unless_outbid(op: Proposer, outbid: frozenset[bytes], now_s: float, rng: Randomness) -> Step[Proposer]:
    """Keep waiting while the voters that have promised nothing higher can form a quorum; else back off."""
    others = frozenset(e.voter for e in op.voter_list.voters) - outbid
    return Step(op) if _is_quorum(op, others) else _yield(op, now_s, rng)


def _is_quorum(op: Proposer, ids: Collection[bytes]) -> bool:
    """Return whether `ids` are a quorum, and at least as many voters as the order demands."""
    return op.voter_list.is_quorum(ids, at_least=op.order.at_least)


def _done(
    op: Proposer,
    verdict: Verdict,
    tenure: Tenure | None,
    *,
    yes: frozenset[bytes] = frozenset(),
    no: frozenset[bytes] = frozenset(),
    required: int | None = None,
    chosen: Chosen | None = None,
) -> Step[Proposer]:
    states = dict(op.states)
    silent = tuple(e.node for e in op.voter_list.voters if e.voter not in states)
    if tenure is not None:
        tenure = verdicts.own_tenure(op.order, tenure) or tenure
    outcome = Outcome(
        verdict=verdict,
        tenure=tenure,
        previous_holder=op.previous_holder,
        yes=yes,
        no=no,
        required=max(op.voter_list.current.q if required is None else required, op.order.at_least),
        population=len(op.voter_list.voters),
        round_trips=op.round_trips,
        silent=silent if verdict in (Verdict.NO_QUORUM, Verdict.UNKNOWN) else (),
        chosen=chosen,
        may_take_effect=verdict is Verdict.UNKNOWN,
    )
    return Step(op._replace(phase=OperationPhase.DONE, outcome=outcome))


def _highest_round(register: Register | State) -> int:
    return max(register.promised.round, register.confirmed_ballot.round)
