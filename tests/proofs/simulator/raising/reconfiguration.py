"""The phases of a change, among them PROMISE, which prepares a higher horizon."""

from collections.abc import Collection

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from tests.proofs.simulator.raising import carry_over, inventory, next_record
from tests.proofs.simulator.raising.reconfiguration_state import OwnPhase, Reconfiguration
from tests.proofs.simulator.raising.reconfiguration_steps import (
    back_off,
    enter,
    finish,
    messages,
    offer_missing,
    offer_pages,
)

Next = Step[Reconfiguration]

LONGEST_WAIT = 4
"""Repeated waits grow up to this multiple of the first wait."""
ASKS = 4
ENTER_ASKS = 3
LIST_ASKS = 3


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
    change = Reconfiguration(voter_list, target, rng.id(), node, alive, retry, message_bytes=message_bytes)
    if voter_list.is_joint:
        return _list(change, now_s, rng, codec)
    if change.is_as_wanted:
        # This node may have missed a change, so ask the voters.
        return enter(change._replace(attempt=rng.id()), Phase.READ, now_s, codec)
    ahead = change._replace(is_ahead=True)
    if change.has_room and ahead.deciding.is_quorum(alive & everyone):
        return _list(ahead, now_s, rng, codec)
    return next_record.prepare(change, now_s, rng, codec)


def on_reply(
    change: Reconfiguration, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Handle a node's reply. Ignores replies to other attempts, and voters enrolled with another node.

    While replies keep arriving, nothing is resent: the other voters are probably busy.
    """
    step = _dispatch(change, node, reply, now_s, rng, codec)
    is_waiting = step.state.phase is change.phase and change.phase not in (Phase.YIELD, Phase.DONE)
    is_paused = now_s < step.state.paused_until_s
    if not is_waiting or is_paused or not change.counts(node, reply):
        return step
    wake_at_s = max(step.state.wake_at_s, now_s + change.wait_s)
    return step._replace(state=step.state._replace(wake_at_s=wake_at_s))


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
        case m.State() if is_listed and change.phase is OwnPhase.PROMISE:
            change = change._replace(done_by=change.done_by | {reply.voter})
            is_promised = change.voter_list.is_quorum(change.done_by)
            return _list(change, now_s, rng, codec) if is_promised else Step(change)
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
        case m.Lease() if is_listed and change.phase is Phase.LEASE:
            change = change._replace(done_by=change.done_by | {reply.voter})
            is_known = change.voter_list.is_quorum(change.done_by)
            return next_record.prepare(change, now_s, rng, codec) if is_known else Step(change)
    return Step(change)


def wake(
    change: Reconfiguration, now_s: float, rng: Randomness, alive: Collection[bytes] | None, codec: Codec
) -> Next:
    """Resend the request, continue with the replies so far, or start a new attempt."""
    if change.phase is Phase.DONE:
        return Step(change)
    change = change._replace(has_offered=False, alive=change.alive if alive is None else frozenset(alive))
    if change.phase is Phase.YIELD:
        # List again in two cases. Voters refuse a higher horizon if an operation has touched a forgotten role
        # since the list. And a voter's list is useless as long as that voter has not shown its horizon.
        lists_again = change.raises_horizon or change.unheard
        return (_list if lists_again else next_record.prepare)(change, now_s, rng, codec)
    if not change.retry and change.asks >= ENTER_ASKS and not change.voter_list.is_quorum(change.alive):
        return give_up(change)
    if (
        change.is_ahead
        and max([change.asks] if change.phase is Phase.LIST else [carry.asks for carry in change.carries])
        >= LIST_ASKS
    ):
        return _stop_early_pass(change, now_s, rng, codec)  # some of the needed voters do not reply
    if change.phase is Phase.LIST and change.has_room and (page := _page(change)) is not None:
        return _after_page(change, page, now_s, rng, codec)
    if change.phase is Phase.CARRY:
        step = carry_over.wake(change._replace(asks=change.asks + 1), now_s, rng)
        return _after_carry(step, now_s, rng, codec)
    if (
        change.phase is Phase.LIST
        and change.message_bytes
        and change.asks >= LIST_ASKS
        and change.voter_list.is_quorum(change.alive)
    ):
        # Too few voters know `ListBallots`: the other voters run an earlier version.
        return _list(change._replace(message_bytes=0), now_s, rng, codec)
    if (
        change.phase is Phase.ENTER
        and change.asks >= ENTER_ASKS
        and change.successor.is_quorum(change.done_by)
    ):
        return _entered(change, now_s, rng, codec)
    if change.phase in (Phase.PREPARE, Phase.LEARN, Phase.ACCEPT) and change.asks >= ASKS:
        return back_off(change, now_s, rng)
    change = change._replace(asks=change.asks + 1)
    # Wait longer each time, because more requests only make slow voters slower. Do not wait longer for the
    # last voters to enter a record: they are probably dead.
    is_waiting_for_the_last = change.phase is Phase.ENTER and change.successor.is_quorum(change.done_by)
    wait_s = change.wait_s * (1 if is_waiting_for_the_last else min(change.asks, LONGEST_WAIT))
    return Step(change._replace(wake_at_s=now_s + wait_s), messages(change, codec), again=True)


def give_up(change: Reconfiguration) -> Next:
    """Stop the operation at its deadline."""
    if change.phase is Phase.DONE:
        return Step(change)
    if change.phase is Phase.ENTER:
        change = change._replace(voter_list=change.successor)
        is_in_force = not change.voter_list.is_joint and change.voter_list.is_quorum(change.done_by)
        return finish(change, Verdict.CHANGED if is_in_force else Verdict.UNFINISHED)
    if change.voter_list.is_joint:
        return finish(change, Verdict.UNFINISHED)
    return finish(change, Verdict.UNKNOWN if change.proposed else Verdict.NO_QUORUM)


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
    change = change._replace(done_by=change.done_by | {reply.voter})
    everybody = all(e.voter in change.done_by for e in record.voters)
    enough = record.is_quorum(change.done_by) if record.is_joint else everybody
    return _entered(change, now_s, rng, codec) if enough else Step(change)


def _entered(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    alive = frozenset(e.voter for e in change.successor.voters)  # until `wake` gets Serf's view
    change = change._replace(voter_list=change.successor, record=None, attempts=0, alive=alive)
    return _list(change, now_s, rng, codec) if change.voter_list.is_joint else finish(change, Verdict.CHANGED)


# Listing the roles and carrying them over.


def _list(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec, after: str = "") -> Next:
    if not after:
        change = change._replace(listed=inventory.EMPTY, leased_s=0, unheard=frozenset())
    return enter(change._replace(attempt=rng.id(), after=after, lists=()), Phase.LIST, now_s, codec)


def _on_list(
    change: Reconfiguration, answer: m.RoleList | m.BallotList, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    lists = dict(change.lists) | {answer.voter: answer}
    change = change._replace(lists=tuple(sorted(lists.items())), done_by=frozenset(lists))
    # Wait for all live voters: without their lists, thousands of settled roles might look unsettled.
    is_complete = change.alive <= change.done_by or not change.has_room
    page = _page(change) if is_complete else None
    return Step(change) if page is None else _after_page(change, page, now_s, rng, codec)


def _page(change: Reconfiguration) -> inventory.Page | None:
    return inventory.read(dict(change.lists), change.deciding)


def _after_page(
    change: Reconfiguration, page: inventory.Page, now_s: float, rng: Randomness, codec: Codec
) -> Next:
    """Ask for the next page of the lists, or start to carry over the listed roles."""
    lists = dict(change.lists)
    leased_s = max(change.leased_s, *(answer.leased_s for answer in lists.values()))
    # New voters apply their promise for the voter list to all roles that they do not know.
    rounds = [answer.promised.round for answer in lists.values() if isinstance(answer, m.BallotList)]
    change = change._replace(
        listed=inventory.joined(change.listed, page),
        leased_s=leased_s,
        highest_round=max([change.highest_round, *rounds]),
    )
    if change.voter_list.is_joint and change.voter_list.epoch > 2:  # else no earlier change left a horizon
        old = {voter for voter in lists if change.voter_list.current.node_of(voter)}
        change = change._replace(unheard=change.unheard | old)
    if page.cut is not None:
        return _list(change, now_s, rng, codec, page.cut)
    listed, above = change.listed, change.horizon
    if change.is_ahead:
        listed = listed._replace(roles=tuple(entry for entry in listed.roles if not entry.forgotten))
    else:
        above, wanted = inventory.raised(listed, above), inventory.wanted(listed, above)
        # Ask once for each horizon, and never above the rounds in use: a clock may have been far ahead.
        if above < wanted and change.promise.round < wanted.round <= change.highest_round:
            attempt = rng.id()
            change = change._replace(attempt=attempt, promise=Ballot(wanted.round, attempt))
            return enter(change, OwnPhase.PROMISE, now_s, codec)
    roles = inventory.to_carry(listed, above, change.highest_round)
    change = change._replace(roles=roles, listed=inventory.EMPTY, horizon=above)
    return _carry_next(change, now_s, rng, codec)


def _carry_next(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Carry over more roles. When all roles are done, propose the next record."""
    if change.is_ahead and not (change.has_room and (change.roles or change.carries)):
        return _stop_early_pass(change, now_s, rng, codec)
    if not change.roles and not change.carries and not change.apart:
        if change.leased_s:
            return enter(change._replace(attempt=rng.id()), Phase.LEASE, now_s, codec)
        return next_record.prepare(change, now_s, rng, codec)
    if change.phase is not Phase.CARRY:
        change = change._replace(
            phase=Phase.CARRY, round_trips=change.round_trips + 1, asks=1, has_offered=False
        )
    return carry_over.start(change, now_s, rng)


def _stop_early_pass(change: Reconfiguration, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Stop the early pass and propose the joint record. The joint epoch carries over the remaining roles."""
    change = change._replace(is_ahead=False, roles=(), carries=(), apart=())
    return next_record.prepare(change, now_s, rng, codec)


def _after_carry(step: Next, now_s: float, rng: Randomness, codec: Codec) -> Next:
    """Add the messages of the next batch or phase to a step of `carry_over`."""
    then = _carry_next(step.state, now_s, rng, codec)
    return then._replace(send=(*step.send, *then.send), again=step.again)
