"""Carries roles over to new voters: decides the current tenure of each role once more, in the joint epoch.

That takes two messages, a prepare and an accept, for many roles at once. They have one ballot, and each
answer has the registers of all these roles. This decides the same as messages for each role:

- Registers are independent of each other. A voter handles each part of a message as if it had come alone
  (`voter/handler.py`), and promises and acceptances are counted for each role.
- In each register, a ballot may have only one value. The coordinator sends one value for each role at its
  ballot. It does not matter that other registers have other values at the same ballot.
- If a message or an answer is lost, or has not all registers, that is as if single ones were lost.

With agents this happens before the joint epoch too, for the roles that its quorums would not find settled
(`inventory.py`). Elections take twice as long in a joint epoch, so it should have few roles left.

A role for which a voter has promised a higher ballot, probably to an election, is carried over by itself when
the others are done. Voters of versions before these messages do not answer them. So if a quorum is silent,
every remaining role is carried over by itself.
"""

from polity_cli.consensus import messages as m
from polity_cli.consensus import tally
from polity_cli.consensus.ballot import Ballot
from polity_cli.consensus.machine import Randomness, Step
from polity_cli.consensus.reconfiguration_state import Carry, Reconfiguration, Registers, Waiting
from polity_cli.consensus.tenure import Tenure

AT_ONCE = 1
"""The most messages under way at a time. Elections wait until voters have handled them, and a hook takes long
for each."""
ROLES_AT_ONCE = 64
"""The most roles in one message. Elections wait some milliseconds while a voter saves their registers."""
_REST = 0.25
"""After each group of roles, agents rest for this share of the time that it took, so that elections find them
idle."""
ASKS = 5
"""If a quorum is still silent after this many repetitions, its versions probably do not know the message."""

_LONGEST_WAIT = 8
_HEAD_BYTES = 64
"""More than a message or an answer takes without its roles."""
_REGISTER_BYTES = 90
"""What a role usually takes in an answer, without names and slots. In a message it takes less."""


def start(change: Reconfiguration, now_s: float, rng: Randomness) -> Step[Reconfiguration]:
    """Begin to carry over more roles, unless enough messages are under way."""
    if not change.roles and not change.carries:
        change = change._replace(roles=change.apart, apart=(), message_bytes=0)
    send: list[m.Query] = []
    while change.roles and len(change.carries) < AT_ONCE:
        some = change.roles[: _how_many(change.roles, change.message_bytes)]
        carry = Carry(tuple(role for _, role in some), max(known for known, _ in some))
        if now_s < change.rests_until_s:
            carry = carry._replace(wake_at_s=change.rests_until_s)
        else:
            carry = _prepare(change, carry, now_s, rng)
            send += messages(change, carry)
        change = change._replace(roles=change.roles[len(some) :], carries=(*change.carries, carry))
    return Step(_with_alarm(change), tuple(send))


def on_reply(
    change: Reconfiguration, answer: m.State | m.RegisterList, now_s: float, rng: Randomness
) -> Step[Reconfiguration]:
    """Count the promises or acceptances in an answer, for each role."""
    before = next((carry for carry in change.carries if carry.attempt == answer.attempt), None)
    if before is None:
        return Step(change)
    registers = (
        {before.roles[0]: m.Register(*answer[4:9])} if isinstance(answer, m.State) else dict(answer.registers)
    )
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
    change = _put(change, before, carry)
    decided = _decided(change, carry)
    if any(role not in decided and role not in outbid for role in carry.roles):
        return Step(change)
    return _go_on(change, carry, decided, now_s, rng)


def wake(change: Reconfiguration, now_s: float, rng: Randomness) -> Step[Reconfiguration]:
    """Repeat messages that are due, and prepare again after the wait for another proposer."""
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
            left = [(it.highest_round, role) for it in change.carries for role in it.roles]
            return Step(
                change._replace(
                    roles=(*left, *change.roles, *change.apart), carries=(), apart=(), message_bytes=0
                )
            )
        if carry.asks >= ASKS and change.message_bytes and have_answered:
            # Some registers probably do not fit into the answers.
            step = _go_on(change, carry, _decided(change, carry), now_s, rng)
            change, more = step.state, step.send
        else:
            again = _asked(change, carry, now_s) if carry.attempt else _prepare(change, carry, now_s, rng)
            change, more = _put(change, carry, again), messages(change, again)
        send += more
    return Step(_with_alarm(change), tuple(send), again=True)


def messages(change: Reconfiguration, carry: Carry) -> tuple[m.Query, ...]:
    """The messages of a carry: one, unless messages have become shorter since it began."""
    head = (carry.attempt, change.electorate.polity, change.electorate.epoch)
    roles, tenures, ballot = carry.roles, carry.tenures, carry.ballot
    if not change.message_bytes:
        if tenures:
            return tuple(m.Accept(*head, role, ballot, it) for role, it in zip(roles, tenures, strict=True))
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


def _prepare(change: Reconfiguration, carry: Carry, now_s: float, rng: Randomness) -> Carry:
    attempt = rng.id()
    ballot = Ballot(max(carry.highest_round + 1, rng.round_floor()), attempt)
    return _asked(change, Carry(carry.roles, ballot.round, attempt, ballot, begun_at_s=now_s), now_s)


def _asked(change: Reconfiguration, carry: Carry, now_s: float) -> Carry:
    """The carry after its messages were sent. Slow voters only get slower by more questions."""
    asks = carry.asks + 1
    return carry._replace(asks=asks, wake_at_s=now_s + change.wait_s * min(asks, _LONGEST_WAIT))


def _decided(change: Reconfiguration, carry: Carry) -> frozenset[str]:
    """The roles for which quorums of the old and of the new voters agree."""
    deciding = change.deciding
    if not deciding.is_quorum([v for v, agreed in carry.agreed if agreed]):  # late promises accept nothing
        return frozenset()
    if deciding.is_quorum([v for v, agreed in carry.agreed if len(agreed) == len(carry.roles)]):
        return frozenset(carry.roles)
    voters = {role: frozenset(v for v, agreed in carry.agreed if role in agreed) for role in carry.roles}
    enough = {some for some in set(voters.values()) if deciding.is_quorum(some)}
    return frozenset(role for role, some in voters.items() if some in enough)


def _go_on(
    change: Reconfiguration, carry: Carry, decided: frozenset[str], now_s: float, rng: Randomness
) -> Step[Reconfiguration]:
    """Continue with the roles for which enough voters agree, and leave the others for later."""
    if not decided and not change.message_bytes:
        wait_s = change.wait_s * (1 + rng.jitter())
        later = Carry(carry.roles, carry.highest_round, wake_at_s=now_s + wait_s)
        return Step(_with_alarm(_put(change, carry, later)))
    roles = tuple(role for role in carry.roles if role in decided)
    rest = tuple((carry.highest_round, role) for role in carry.roles if role not in decided)
    change = change._replace(apart=(*change.apart, *rest))
    if change.has_room:
        change = change._replace(rests_until_s=now_s + _REST * (now_s - carry.begun_at_s))
    if carry.tenures or not roles:
        return Step(_with_alarm(_put(change._replace(carried=(*change.carried, *roles)), carry)))
    tenures = []
    for role in roles:
        promises = {voter: agreed[role] for voter, agreed in carry.agreed if role in agreed}
        first, *others = promises.values()
        is_unanimous = others.count(first) == len(others)  # as for most roles
        tenures.append(
            first.tenure if is_unanimous else tally.current_of(promises, change.electorate, carry.ballot)
        )
    accept = carry._replace(roles=roles, tenures=tuple(tenures), agreed=(), outbid=frozenset(), asks=0)
    accept = _asked(change, accept, now_s)
    return Step(_with_alarm(_put(change, carry, accept)), messages(change, accept))


def _put(change: Reconfiguration, carry: Carry, *new: Carry) -> Reconfiguration:
    """Replace a carry."""
    return change._replace(
        carries=tuple(it for old in change.carries for it in (new if old is carry else (old,)))
    )


def _with_alarm(change: Reconfiguration) -> Reconfiguration:
    return change._replace(
        wake_at_s=min((carry.wake_at_s for carry in change.carries), default=change.wake_at_s)
    )


def _size(role: str, tenure: Tenure | None = None) -> int:
    """An estimate of the bytes that a role adds to a message and to its answer. For the message it is never
    too low."""
    texts = [role] if tenure is None else [role, tenure.holder or "", tenure.slot, tenure.after_slot]
    return _REGISTER_BYTES + sum(len(text.encode()) for text in texts)


def _how_many(roles: Waiting, most_bytes: int) -> int:
    """How many of the first roles to carry over together, so that one message and its answer are enough."""
    room = most_bytes - _HEAD_BYTES
    for count, (_, role) in enumerate(roles[:ROLES_AT_ONCE]):
        room -= _size(role)
        if room < 0:
            return max(count, 1)
    return min(len(roles), ROLES_AT_ONCE)
