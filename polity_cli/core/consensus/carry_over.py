"""Copies roles to new voters by deciding each role's current tenure again in the joint epoch.

The coordinator sends two messages, a prepare and an accept, for a whole batch of roles. The batch has one
ballot, and each reply has the registers of all its roles. A batch decides the same as separate messages for
each role would:

- Registers are independent of each other. A voter handles each part of a message as if it had come alone
  (`voter/handler.py`), and the coordinator counts promises and acceptances per role.
- In each register, a ballot may have only one value. The coordinator sends one value for each role at its
  ballot. It does not matter that other registers have other values at the same ballot.
- Losing a batched message, a reply, or some registers of a reply is the same as losing single messages.

Where agents connect directly, roles that the joint quorums would not find settled (`inventory.py`) are also
carried over before the joint epoch. Elections take twice as long in a joint epoch, so few roles should be
left for that epoch.

If a voter has promised a higher ballot for a role, probably to an election, that role is carried over alone,
after the other roles. A voter that runs as a hook may be too slow for a whole batch. So if a quorum stays
silent, every remaining role is carried over alone.
"""

from functools import cache
from itertools import chain

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import tally
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.inventory import Waiting
from polity_cli.core.consensus.machine import Randomness, Step
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration, Registers, RoleCopyBatch
from polity_cli.core.consensus.tenure import Tenure

AT_ONCE = 1
"""The maximum number of batches in flight.

Elections queue behind them, and a voter that runs as a hook is slow to handle each batch.
"""
ROLES_AT_ONCE = 64
"""The maximum number of roles in one message.

Elections wait for a few milliseconds while a voter saves these registers.
"""
_PAUSE_SHARE = 0.25
"""After each batch, pause for this share of the batch's duration, so that elections find the agents idle."""
ASKS = 5
"""The number of unanswered requests after which the voters are assumed to be too slow for batches."""

_MAX_WAIT_FACTOR = 8
_HEAD_BYTES = 64
"""An upper bound for the size of a request or reply without its roles."""
_REGISTER_BYTES = 90
"""The usual size of a role in a reply, without names and slots. In a request a role is smaller."""


def start(change: Reconfiguration, now_s: float, rng: Randomness) -> Step[Reconfiguration]:
    """Start the next batches, unless enough are in flight."""
    if not change.roles.waiting and not change.carries:
        change = _one_by_one(change, change.roles.apart)
    send: list[m.Query] = []
    while change.roles.waiting and len(change.carries) < AT_ONCE:
        batch = change.roles.waiting[: _batch_size(change.roles.waiting, change.message_bytes)]
        carry = RoleCopyBatch(tuple(role for _, role in batch), max(number for number, _ in batch))
        if now_s < change.roles.paused_until_s:
            carry = carry._replace(wake_at_s=change.roles.paused_until_s)
        else:
            carry = _prepare(change, carry, now_s, rng)
            send += messages(change, carry)
        change = change.with_roles(
            waiting=change.roles.waiting[len(batch) :], carries=(*change.carries, carry)
        )
    return Step(_with_wake_time(change), tuple(send))


def on_reply(
    change: Reconfiguration, answer: m.State | m.RegisterList, now_s: float, rng: Randomness
) -> Step[Reconfiguration]:
    """Count the promises or acceptances in a reply, for each role."""
    before = next((carry for carry in change.carries if carry.attempt == answer.attempt), None)
    if before is None:
        return Step(change)
    if isinstance(answer, m.State):
        register = m.Register(
            answer.promised, answer.accepted, answer.tenure, answer.confirmed_ballot, answer.confirmed
        )
        registers = {before.roles[0]: register}
    else:
        registers = dict(answer.registers)
    agreed: Registers = {}
    outbid, highest_round = set(before.outbid), before.highest_round
    for role, register in registers.items():
        if (register.accepted if before.tenures else register.promised) == before.ballot:
            agreed[role] = register
        elif register.promised > before.ballot:
            outbid.add(role)
            highest_round = max(highest_round, register.promised.round)
    known = dict(before.agreed)
    known[answer.voter] = known.get(answer.voter, {}) | agreed
    carry = before._replace(
        agreed=tuple(known.items()), outbid=frozenset(outbid), highest_round=highest_round
    )
    change = _replace_batch(change, before, carry)
    decided = _decided(change, carry)
    if any(role not in decided and role not in outbid for role in carry.roles):
        return Step(change)
    return _advance(change, carry, decided, now_s, rng)


def wake(change: Reconfiguration, now_s: float, rng: Randomness) -> Step[Reconfiguration]:
    """Resend the requests that are due, and prepare the batches whose back-off or pause is over."""
    send: list[m.Query] = []
    for carry in change.carries:
        if carry.wake_at_s > now_s:
            continue
        have_answered = change.deciding.is_quorum(dict(carry.agreed))
        if (
            carry.asks >= ASKS
            and change.message_bytes
            and not have_answered
            and change.deciding.is_quorum(change.alive)
        ):
            left = [(batch.highest_round, role) for batch in change.carries for role in batch.roles]
            return Step(_one_by_one(change, (*left, *change.roles.waiting, *change.roles.apart)))
        if carry.asks >= ASKS and change.message_bytes and have_answered:
            # Some registers probably do not fit into the replies.
            step = _advance(change, carry, _decided(change, carry), now_s, rng)
            change, more = step.state, step.send
        else:
            again = (
                _after_sending(change, carry, now_s) if carry.attempt else _prepare(change, carry, now_s, rng)
            )
            change, more = _replace_batch(change, carry, again), messages(change, again)
        send += more
    return Step(_with_wake_time(change), tuple(send), again=True)


def messages(change: Reconfiguration, carry: RoleCopyBatch) -> tuple[m.Query, ...]:
    """Return the messages of a batch.

    There is only one, unless the size limit has dropped since the batch started.
    """
    head = (carry.attempt, change.voter_list.polity, change.voter_list.epoch)
    roles, tenures, ballot = carry.roles, carry.tenures, carry.ballot
    if not change.message_bytes:
        if tenures:
            return tuple(
                m.Accept(*head, role, ballot, tenure) for role, tenure in zip(roles, tenures, strict=True)
            )
        return tuple(m.Prepare(*head, role, ballot) for role in roles)
    parts, first, room = [], 0, change.message_bytes - _HEAD_BYTES
    for at, role in enumerate(roles):
        size = _size(role, tenures[at] if tenures else None)
        if size > room and at > first:
            parts.append(slice(first, at))
            first, room = at, change.message_bytes - _HEAD_BYTES
        room -= size
    parts.append(slice(first, None))
    if tenures:
        pairs = tuple(zip(roles, tenures, strict=True))
        return tuple(m.AcceptMany(*head, ballot, pairs[part]) for part in parts)
    return tuple(m.PrepareMany(*head, ballot, roles[part]) for part in parts)


def _prepare(change: Reconfiguration, carry: RoleCopyBatch, now_s: float, rng: Randomness) -> RoleCopyBatch:
    attempt = rng.id()
    ballot = Ballot(max(carry.highest_round + 1, rng.round_floor()), attempt)
    return _after_sending(
        change, RoleCopyBatch(carry.roles, ballot.round, attempt, ballot, started_at_s=now_s), now_s
    )


def _after_sending(change: Reconfiguration, carry: RoleCopyBatch, now_s: float) -> RoleCopyBatch:
    """Return the state of the batch after its messages were sent.

    The wait grows each time, because more requests only make slow voters slower.
    """
    asks = carry.asks + 1
    return carry._replace(asks=asks, wake_at_s=now_s + change.wait_s * min(asks, _MAX_WAIT_FACTOR))


def _decided(change: Reconfiguration, carry: RoleCopyBatch) -> frozenset[str]:
    """Return the roles for which quorums of the old and of the new voters agree."""
    deciding = change.deciding
    if not deciding.is_quorum([v for v, agreed in carry.agreed if agreed]):  # a late promise adds no role
        return frozenset()
    if deciding.is_quorum([v for v, agreed in carry.agreed if len(agreed) == len(carry.roles)]):
        return frozenset(carry.roles)
    voters = {role: frozenset(v for v, agreed in carry.agreed if role in agreed) for role in carry.roles}
    is_quorum = cache(deciding.is_quorum)  # most roles have the same voters
    return frozenset(role for role in carry.roles if is_quorum(voters[role]))


def _advance(
    change: Reconfiguration, carry: RoleCopyBatch, decided: frozenset[str], now_s: float, rng: Randomness
) -> Step[Reconfiguration]:
    """Continue with the roles for which enough voters agree, and defer the other roles."""
    if not decided and not change.message_bytes:
        wait_s = change.wait_s * (1 + rng.jitter())
        later = RoleCopyBatch(carry.roles, carry.highest_round, wake_at_s=now_s + wait_s)
        return Step(_with_wake_time(_replace_batch(change, carry, later)))
    roles = tuple(role for role in carry.roles if role in decided)
    deferred = tuple((carry.highest_round, role) for role in carry.roles if role not in decided)
    change = change.with_roles(apart=(*change.roles.apart, *deferred))
    if change.has_room:
        change = change.with_roles(paused_until_s=now_s + _PAUSE_SHARE * (now_s - carry.started_at_s))
    if carry.tenures or not roles:
        sent = zip(carry.roles, carry.tenures, strict=False)  # no tenures if no role got its promises
        forgotten = [role for role, tenure in sent if tenure.is_forgotten and role in decided]
        change = change.with_roles(
            carried=(*change.roles.carried, *roles), forgotten=(*change.roles.forgotten, *forgotten)
        )
        return Step(_with_wake_time(_replace_batch(change, carry)))
    tenures = []
    for role in roles:
        promises = {voter: agreed[role] for voter, agreed in carry.agreed if role in agreed}
        first, *others = promises.values()
        is_unanimous = others.count(first) == len(others)  # as for most roles
        tenures.append(
            first.tenure if is_unanimous else tally.current_of(promises, change.voter_list, carry.ballot)
        )
    accept = carry._replace(roles=roles, tenures=tuple(tenures), agreed=(), outbid=frozenset(), asks=0)
    accept = _after_sending(change, accept, now_s)
    return Step(_with_wake_time(_replace_batch(change, carry, accept)), messages(change, accept))


def _one_by_one(change: Reconfiguration, roles: Waiting) -> Reconfiguration:
    """Carry over only these roles from now on, each in messages of its own."""
    return change._replace(message_bytes=0).with_roles(waiting=roles, carries=(), apart=())


def _replace_batch(change: Reconfiguration, carry: RoleCopyBatch, *new: RoleCopyBatch) -> Reconfiguration:
    """Replace a batch by the `new` batches, or remove it if there are none."""
    carries = (new if old is carry else (old,) for old in change.carries)
    return change.with_roles(carries=tuple(chain.from_iterable(carries)))


def _with_wake_time(change: Reconfiguration) -> Reconfiguration:
    return change.with_asking(
        wake_at_s=min((carry.wake_at_s for carry in change.carries), default=change.wake_at_s)
    )


def _size(role: str, tenure: Tenure | None = None) -> int:
    """Estimate the bytes that a role adds to a request and its reply.

    The estimate is never too low for the request.
    """
    texts = [role] if tenure is None else [role, tenure.holder or "", tenure.slot, tenure.after_slot]
    return _REGISTER_BYTES + sum(len(text.encode()) for text in texts)


def _batch_size(roles: Waiting, max_bytes: int) -> int:
    """Return how many of the first roles fit into one request and its reply."""
    room = max_bytes - _HEAD_BYTES
    for count, (_, role) in enumerate(roles[:ROLES_AT_ONCE]):
        room -= _size(role)
        if room < 0:
            return max(count, 1)
    return min(len(roles), ROLES_AT_ONCE)
