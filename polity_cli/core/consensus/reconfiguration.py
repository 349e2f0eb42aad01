"""Changes the set of voters by joint consensus, as a state machine (see `machine.py`).

    stable record ──► joint record ──► stable record of the new voters
       PREPARE          LIST              PREPARE
       LEARN            CARRY             LEARN
       OFFER            SURVEY            OFFER
       ACCEPT           LEASE             ACCEPT
       ENTER                              ENTER

    READ     no change is wanted: checks that a quorum knows of no newer record and no unfinished change
    PREPARE  collects promises for the membership register in the current epoch
    LEARN    fetches a record that a voter accepted earlier; it may be chosen, so it is proposed again
    OFFER    sends the proposed record to the voters
    ACCEPT   asks the voters to accept the record as the next record; a quorum of acceptances chooses it
    ENTER    sends the record as chosen to all voters, until a quorum has entered it
    LIST     in the joint epoch: collects the roles of which quorums of old and new voters have any trace
    CARRY    decides the current tenure of each role once more, by quorums of the old and of the new voters
             (`carry_over.py`), unless the role is settled (`inventory.py`); forgotten roles too
    SURVEY   if commands may still run on leases (`roles/run/handover.py`): collects the running leases from a
             quorum of the old voters (`lease_list.py`)
    LEASE    records those leases with both quorums, page by page. If too few voters answer in time, in SURVEY
             or here, it records for all roles the longest time that LIST has found, but only if that is short
    YIELD    another node is changing the membership: backs off for a random time, then PREPAREs
             (or LISTs again, for the sake of an old horizon: `horizon.py`)
    DONE     has an outcome

The phases READ to ACCEPT are in `next_record.py`. Where agents connect directly, LIST and CARRY also run once
before the first PREPARE: the old voters alone decide the roles once more, so that few roles are left for the
joint epoch, in which elections take longer. This early pass is safe, because any operation may decide a role
again, and the change is correct without it.

Why two quorums can never decide independently of each other:

- In each epoch the membership register decides one successor, by quorums of that epoch's record. So an
  epoch number names one record.
- A record is used, passed on and entered only if it is known to be chosen.
- A decision in the joint epoch needs quorums of both voter sets. When LIST is complete, a quorum of the old
  voters has entered the joint epoch and no longer takes part in older epochs. So everything that was or may
  still be decided in the old epoch has left a trace, at least a promise, with one of the listing voters.
  CARRY then decides the role at a higher ballot. The old votes are evaluated against the old voter set
  (`tally.current_of`), and nothing older can be decided afterwards. The new voters alone then know everything
  that was ever decided.
- Voters keep their accepted tenures in later epochs, where a different set of voters may be enough to choose
  such a tenure. Therefore CARRY also recovers what a new voter accepted at a classic ballot. Fast votes
  expire with the joint epoch that follows the epoch of the vote (`acceptor.on_entering`).
- A node that proposes the last record has itself listed the roles and carried over every role that needs it.

Why the new voters know every lease: a quorum of the old voters has saved each lease of the old epoch, and one
of them answers in SURVEY, after it has entered the joint epoch. A lease of the joint epoch needs both quorums
anyway. Each page has an attempt ID of its own, so a reply counts only for leases that the voter has saved.
A voter measures a transferred lease from the time it arrives, so the lease can only become longer.

Any node can run all these phases, several nodes can run them at once, and each node may crash at any step:
the membership register shows the next node what to complete. Elections continue meanwhile.
"""

from collections.abc import Collection

from polity_cli.core.consensus import carry_over, inventory, lease_list, next_record
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.lease_list import LeasePage
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.reconfiguration_steps import (
    back_off,
    enter,
    finish,
    messages,
    offer_missing,
    offer_pages,
)
from polity_cli.core.consensus.voter_list import VoterList, VoterSet

type Next = Step[Reconfiguration]

MAX_WAIT_FACTOR = 4
"""Repeated waits grow up to this multiple of the first wait."""
ASKS = 4
"""How often a Paxos request is sent before the change backs off."""
ENTER_ASKS = 3
LIST_ASKS = 3
"""How often a list is requested before the change falls back to a simpler method."""


def start(
    voter_list: VoterList,
    target: VoterSet | None,
    *,
    node: str,
    alive: Collection[bytes] | None,
    now_s: float,
    rng: Randomness,
    codec: Codec,
    retry: bool = False,
    message_bytes: int = 0,
) -> Next:
    """Start a change to `target`. A change that is already in progress is completed first.

    `alive` are the voters that Serf shows alive, or None if that is not known. With `retry` the operation
    keeps trying while too few voters are alive. `message_bytes` limits the size of a message about several
    roles; 0 means one message for each role.
    """
    everyone = frozenset(e.voter for e in voter_list.voters)
    alive = everyone if alive is None else frozenset(alive)
    change = Reconfiguration(voter_list, target, rng.id(), node, alive, retry, message_bytes)
    if voter_list.is_joint:
        return _list(change, now_s, rng, codec)
    if change.is_as_wanted:
        # This node may have missed a change, so ask the voters.
        return enter(change.with_asking(attempt=rng.id()), Phase.READ, now_s, codec)
    ahead = change.with_roles(is_ahead=True)
    if change.has_room and ahead.deciding.is_quorum(alive & everyone):
        return _list(ahead, now_s, rng, codec)
    return next_record.prepare(change, now_s, rng, codec)


def on_reply(
    change: Reconfiguration, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Handle a node's reply. Ignores replies to other attempts, and voters listed for another node.

    While replies keep arriving, nothing is resent: the other voters are probably busy.
    """
    step = _dispatch(change, node, reply, now_s, rng, codec)
    is_waiting = step.state.phase is change.phase and change.phase not in (Phase.YIELD, Phase.DONE)
    is_paused = now_s < step.state.roles.paused_until_s
    if not is_waiting or is_paused or not change.counts(node, reply):
        return step
    wake_at_s = max(step.state.wake_at_s, now_s + change.wait_s)
    return step._replace(state=step.state.with_asking(wake_at_s=wake_at_s))


def _dispatch(
    change: Reconfiguration, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    if isinstance(reply, m.Page) and change.phase is Phase.LEARN:
        return next_record.on_page(change, reply, now_s, rng, codec)
    if change.phase is Phase.DONE or not change.is_answered_by(reply):
        return Step(change)
    is_listed = change.voter_list.node_of(reply.voter) == node
    match reply:
        case m.Refusal(reason=m.OLD_EPOCH):
            if change.phase is Phase.ENTER:
                return _count_if_entered(change, node, reply, now_s, rng, codec)
            return (
                finish(change, Verdict.OVERTAKEN) if reply.epoch > change.voter_list.epoch else Step(change)
            )
        case m.Refusal(reason=m.BEHIND | m.NOT_BOOTSTRAPPED) if is_listed:
            return offer_missing(change, reply, codec)
        case m.Refusal(reason=m.NO_RECORD) if change.phase is Phase.ACCEPT:
            return offer_missing(change, reply, codec)
        case m.State() | m.RegisterList() if is_listed and change.phase is Phase.CARRY:
            return _after_carry(carry_over.on_reply(change, reply, now_s, rng), now_s, rng, codec)
        case m.State() if is_listed:
            return next_record.on_state(change, reply, now_s, rng, codec)
        case m.Holding() if is_listed and change.phase is Phase.OFFER:
            return next_record.on_holding(change, reply, now_s, rng, codec)
        case m.Holding(complete=False) if change.phase is Phase.ENTER:
            return offer_pages(change, codec)
        case m.Holding() if change.phase is Phase.ENTER:
            return _count_if_entered(change, node, reply, now_s, rng, codec)
        case m.RoleList() | m.BallotList() if is_listed and change.phase is Phase.LIST:
            return _on_list(change, reply, now_s, rng, codec)
        case m.LeaseList() if is_listed and change.phase is Phase.SURVEY:
            return _on_leases(change, reply, now_s, rng, codec)
        case m.Lease() if is_listed and change.phase is Phase.LEASE:
            change = change.with_done(reply.voter)
            is_known = change.voter_list.is_quorum(change.asking.done_by)
            return _after_lease_page(change, now_s, rng, codec) if is_known else Step(change)
    return Step(change)


def wake(
    change: Reconfiguration, now_s: float, rng: Randomness, alive: Collection[bytes] | None, codec: Codec
) -> Next:
    """Resend the request, continue with the replies so far, or start a new attempt."""
    if change.phase is Phase.DONE:
        return Step(change)
    change = change._replace(alive=change.alive if alive is None else frozenset(alive))
    change = change.with_asking(has_offered=False)
    if change.phase is Phase.YIELD:
        lists_again = change.inherited.needs_new_lists(change.voter_list)
        return (_list if lists_again else next_record.prepare)(change, now_s, rng, codec)
    asks, done_by = change.asking.asks, change.asking.done_by
    if not change.retry and asks >= ENTER_ASKS and not change.voter_list.is_quorum(change.alive):
        return give_up(change)
    if (
        change.roles.is_ahead
        and max([asks] if change.phase is Phase.LIST else [carry.asks for carry in change.carries])
        >= LIST_ASKS
    ):
        return _stop_early_pass(change, now_s, rng, codec)  # some of the needed voters do not reply
    if change.phase is Phase.LIST and change.has_room and (page := _page(change)) is not None:
        return _after_page(change, page, now_s, rng, codec)
    if change.phase is Phase.CARRY:
        step = carry_over.wake(change.with_asking(asks=asks + 1), now_s, rng)
        return _after_carry(step, now_s, rng, codec)
    if change.phase is Phase.SURVEY and asks >= LIST_ASKS and (leases := _surveyed(change)) is not None:
        return _pass_on(change, leases, now_s, rng, codec)
    if asks >= LIST_ASKS and change.voter_list.is_quorum(change.alive):
        # Busy hooks or a lossy network may still manage the smaller messages.
        if change.phase is Phase.LIST and change.message_bytes:
            return _list(change._replace(message_bytes=0), now_s, rng, codec)
        lists_leases = change.phase is Phase.SURVEY or (change.phase is Phase.LEASE and change.roles.leases)
        if lists_leases and _may_share_one_lease(change):
            return _start_lease_phase(change, Phase.LEASE, now_s, rng, codec)
    if change.phase is Phase.ENTER and asks >= ENTER_ASKS and change.successor.is_quorum(done_by):
        return _after_entering(change, now_s, rng, codec)
    if change.phase in (Phase.PREPARE, Phase.LEARN, Phase.ACCEPT) and asks >= ASKS:
        return back_off(change, now_s, rng)
    if change.phase is Phase.LEASE:
        change = _with_fitting_page(change, rng)
    change = change.with_asking(asks=asks + 1)
    # Wait longer each time, because more requests only make slow voters slower. Do not wait longer for the
    # last voters to enter a record: they are probably dead.
    is_waiting_for_the_last = change.phase is Phase.ENTER and change.successor.is_quorum(done_by)
    wait_s = change.wait_s * (1 if is_waiting_for_the_last else min(asks + 1, MAX_WAIT_FACTOR))
    return Step(change.with_asking(wake_at_s=now_s + wait_s), messages(change, codec), again=True)


def give_up(change: Reconfiguration) -> Next:
    """Stop the operation at its deadline."""
    if change.phase is Phase.DONE:
        return Step(change)
    if change.phase is Phase.ENTER:
        change = change._replace(voter_list=change.successor)
        is_in_force = not change.voter_list.is_joint and change.voter_list.is_quorum(change.asking.done_by)
        return finish(change, Verdict.CHANGED if is_in_force else Verdict.UNFINISHED)
    if change.voter_list.is_joint:
        return finish(change, Verdict.UNFINISHED)
    return finish(change, Verdict.UNKNOWN if change.proposal.is_sent else Verdict.NO_QUORUM)


def _count_if_entered(
    change: Reconfiguration, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Count a voter if its reply shows that it has entered the record."""
    record = change.successor
    if reply.polity == record.polity and reply.epoch > record.epoch:
        return finish(change, Verdict.OVERTAKEN)
    has_entered = (reply.polity, reply.epoch) == (record.polity, record.epoch)
    if not has_entered or record.node_of(reply.voter) != node:
        return Step(change)
    change = change.with_done(reply.voter)
    everybody = all(e.voter in change.asking.done_by for e in record.voters)
    enough = record.is_quorum(change.asking.done_by) if record.is_joint else everybody
    return _after_entering(change, now_s, rng, codec) if enough else Step(change)


def _after_entering(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    alive = frozenset(e.voter for e in change.successor.voters)  # until `wake` gets Serf's view
    change = change._replace(voter_list=change.successor, alive=alive).with_proposal(record=None, attempts=0)
    return _list(change, now_s, rng, codec) if change.voter_list.is_joint else finish(change, Verdict.CHANGED)


# Listing the roles and carrying them over.


def _list(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec, after: str = "") -> Next:
    if not after:
        change = change._replace(inherited=change.inherited.before_lists()).with_roles(waiting=(), leased_s=0)
    change = change.with_asking(attempt=rng.id()).with_roles(after=after, lists=())
    return enter(change, Phase.LIST, now_s, codec)


def _on_list(
    change: Reconfiguration, answer: m.RoleList | m.BallotList, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    lists = dict(change.roles.lists) | {answer.voter: answer}
    change = change.with_roles(lists=tuple(sorted(lists.items()))).with_done(answer.voter)
    # Wait for all live voters: without their lists, thousands of settled roles might look unsettled.
    is_complete = change.alive <= change.asking.done_by or not change.has_room
    page = _page(change) if is_complete else None
    return Step(change) if page is None else _after_page(change, page, now_s, rng, codec)


def _page(change: Reconfiguration) -> inventory.InventoryPage | None:
    return inventory.read(dict(change.roles.lists), change.deciding, change.roles.is_ahead)


def _after_page(
    change: Reconfiguration, page: inventory.InventoryPage, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Ask for the next page of the lists, or start to carry over the listed roles."""
    lists = dict(change.roles.lists)
    leased_s = max(change.roles.leased_s, *(answer.leased_s for answer in lists.values()))
    # Voters apply their promise in the membership register to all unused roles.
    rounds = [answer.promised.round for answer in lists.values() if isinstance(answer, m.BallotList)]
    change = change._replace(
        highest_round=max([change.highest_round, *rounds]),
        inherited=change.inherited.after_lists(change.voter_list, lists),
    ).with_roles(waiting=(*change.roles.waiting, *page.roles), leased_s=leased_s)
    if page.cut is not None:
        return _list(change, now_s, rng, codec, page.cut)
    # A role whose round is far ahead comes last, because the roles of a batch share a ballot.
    waiting = sorted((max(number, change.highest_round), role) for number, role in change.roles.waiting)
    change = change.with_roles(waiting=tuple(waiting))
    return _carry_next(change, now_s, rng, codec)


def _carry_next(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Carry over more roles. When all roles are done, propose the next record."""
    if change.roles.is_ahead and not (change.has_room and (change.roles.waiting or change.carries)):
        return _stop_early_pass(change, now_s, rng, codec)
    if not change.roles.waiting and not change.carries and not change.roles.apart:
        if change.roles.leased_s:
            needs_list = change.message_bytes or not _may_share_one_lease(change)
            phase = Phase.SURVEY if needs_list else Phase.LEASE
            return _start_lease_phase(change, phase, now_s, rng, codec)
        return next_record.prepare(change, now_s, rng, codec)
    if change.phase is not Phase.CARRY:
        change = change._replace(phase=Phase.CARRY).with_asking(asks=1, has_offered=False)
    return carry_over.start(change, now_s, rng)


def _stop_early_pass(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Stop the early pass and propose the joint record. The joint epoch carries over the remaining roles."""
    change = change.with_roles(is_ahead=False, waiting=(), carries=(), apart=())
    return next_record.prepare(change, now_s, rng, codec)


def _after_carry(step: Next, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Add the messages of the next batch or phase to a step of `carry_over`."""
    then = _carry_next(step.state, now_s, rng, codec)
    return then._replace(send=(*step.send, *then.send), again=step.again)


# Passing the leases to the new voters.


def _may_share_one_lease(change: Reconfiguration) -> bool:
    """Return whether all roles may wait for the longest lease. If not, it is better to delay the change."""
    return change.roles.leased_s <= lease_list.SHORT_S


def _start_lease_phase(
    change: Reconfiguration, phase: Phase, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Start SURVEY or LEASE, and discard the leases found so far, because they may be incomplete."""
    change = change.with_roles(lease_lists=(), leases=(), recorded_leases=frozenset(), lease_page=LeasePage())
    return enter(change.with_asking(attempt=rng.id()), phase, now_s, codec)


def _on_leases(
    change: Reconfiguration, answer: m.LeaseList, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    change = change.with_roles(lease_lists=(*change.roles.lease_lists, answer)).with_done(answer.voter)
    leases = _surveyed(change)
    # A long shared lease may only show that a reply came through Serf. Ask a few times for better lists.
    if leases is None or lease_list.shared_s(leases) > lease_list.SHORT_S:
        return Step(change)
    return _pass_on(change, leases, now_s, rng, codec)


def _surveyed(change: Reconfiguration) -> tuple[m.RunningLease, ...] | None:
    """Return the leases of a quorum of the old voters, or None if too few have answered.

    Any quorum covers all leases, so this takes the lists with the shortest shared leases.
    """
    old = change.voter_list.current
    if old.count(change.asking.done_by) < old.q:
        return None
    chosen: dict[bytes, m.LeaseList] = {}
    for answer in sorted(change.roles.lease_lists, key=lambda answer: lease_list.shared_s(answer.leases)):
        if len(chosen) < old.q and old.count([answer.voter]):
            chosen.setdefault(answer.voter, answer)
    return lease_list.latest(lease for answer in chosen.values() for lease in answer.leases)


def _pass_on(
    change: Reconfiguration, leases: tuple[m.RunningLease, ...], now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Start to record the leases that SURVEY has found, if there are any."""
    if not leases:
        return next_record.prepare(change, now_s, rng, codec)
    return _send_lease_page(change.with_roles(lease_lists=(), leases=leases), now_s, rng, codec)


def _after_lease_page(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    page = change.roles.lease_page
    if page.is_last:
        return next_record.prepare(change, now_s, rng, codec)
    recorded = change.roles.recorded_leases.union(page.sent)
    return _send_lease_page(change.with_roles(recorded_leases=recorded), now_s, rng, codec)


def _send_lease_page(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    change = change.with_roles(lease_page=_next_lease_page(change)).with_asking(attempt=rng.id())
    return enter(change, Phase.LEASE, now_s, codec)


def _with_fitting_page(change: Reconfiguration, rng: Randomness) -> Reconfiguration:
    """Replace the page in flight if the size limit has changed. Replies to the old page no longer count."""
    page = _next_lease_page(change)
    if page == change.roles.lease_page:
        return change
    return change.with_roles(lease_page=page).with_asking(attempt=rng.id(), done_by=frozenset())


def _next_lease_page(change: Reconfiguration) -> LeasePage:
    return lease_list.next_page(change.roles.leases, change.roles.recorded_leases, change.message_bytes)
