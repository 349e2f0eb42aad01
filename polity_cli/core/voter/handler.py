"""Handles a voter's requests: applies one message to the ledger, and returns at most one reply.

A voter saves before it replies: `answer`, `respond` and `respond_to_all` return a reply only after the
transaction was committed. If the commit fails, there is no reply. The hook, the agent, the library and the
simulator all call these functions. No other code of a voter both changes the ledger and replies.
"""

from collections.abc import Sequence

from polity_cli.core.consensus import acceptor, history, horizon, lease_list
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.active_roles import ListKind, ListRequest
from polity_cli.core.consensus.names import IRREGULAR_ONLY
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter import active_names, voter_list_records
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.voter.registers import Snapshot
from polity_cli.core.wire import codec

_ROLES_PER_REPLY = 64
_ROLE_LIST_HEAD_BYTES = 64
"""The size of a role list without the names: three ids, epoch, lease, serial, and msgpack's overhead."""
_TENURES_PER_REPLY = 32
_PLACES_PER_REPLY = 256
_MIN_BYTES_PER_ROLE = {m.ListRegisters: 50, m.ListBallots: 28}
"""The fewest bytes that a role takes in an answer if it ever had a holder. Other roles may take less."""
_MAX_LISTED_ROLES = 4000
"""Limits how long one list occupies a voter: some tens of milliseconds."""
_UNCACHED_LISTS = ListKind.WITH_LEASED, ListKind.IN_RANGE
"""The first depends on the leases, and the second is too cheap to displace another list from the cache."""


def answer(ledger: Ledger, data: bytes, reply_bytes: int = codec.RESPONSE_BYTES) -> bytes | None:
    """Handle an encoded query or announcement, and return the encoded reply, or None if there is none.

    `reply_bytes` is the longest reply that the transport can carry. Lists are truncated to fit.

    Raises Garbled, without touching the ledger, for bytes that are not a message. Raises LedgerError if the
    ledger fails; the caller must then send nothing.
    """
    return respond(ledger, *codec.decode_with_serials(data, 2 * reply_bytes), reply_bytes)


def respond(
    ledger: Ledger, message: m.Message, serial_entries: bytes, reply_bytes: int = codec.RESPONSE_BYTES
) -> bytes | None:
    """Handle a decoded message and the serial numbers that came with it; see `answer`."""
    if ledger.is_rolled_back(serial_entries):
        reply = _rolled_back_refusal(ledger, message)
    elif isinstance(message, m.ListRegisters) and ListRequest.of(message.after).kind in _UNCACHED_LISTS:
        reply = _list(ledger, message, reply_bytes)
    elif isinstance(message, m.ListRegisters):
        return _list_registers(ledger, message, reply_bytes)
    elif isinstance(message, m.ListLeases):
        return codec.encode(_list_leases(ledger, message, reply_bytes), most=reply_bytes)
    elif isinstance(message, m.ListBallots):
        reply = _list(ledger, message, reply_bytes)
    else:
        reply = handle(ledger, message)
    if isinstance(reply, m.RegisterList | m.BallotList | m.Queue | m.Excerpt):
        return _encode_what_fits(reply, reply_bytes)
    return None if reply is None else codec.encode(reply)


def respond_to_all(
    ledger: Ledger, queries: Sequence[tuple[m.Message, bytes]], reply_bytes: int
) -> list[bytes | None]:
    """Like `respond` for each message and its serial numbers, but with one commit for all.

    If that raises LedgerError, none of the messages may be answered.
    """
    with ledger.group():
        replies = [respond(ledger, *query, reply_bytes) for query in queries]
    return replies  # noqa: RET504 - only now are the replies durable


def handle(ledger: Ledger, message: m.Message) -> m.Reply | None:
    """Handle one message. The state that the reply reports is durable when this returns."""
    match message:
        case m.Offer() | m.Delta() | m.Fetch():
            return voter_list_records.handle(ledger, message)
        case m.ListRoles():
            return _list_roles(ledger, message)
        case m.ListRegisters() | m.ListBallots():
            return _list(ledger, message, codec.RESPONSE_BYTES)
        case m.ListTenures():
            return _list_tenures(ledger, message)
        case m.ListLeases():
            return _list_leases(ledger, message, codec.RESPONSE_BYTES)
        case m.AskEnd():
            me = ledger.me()
            return m.RunEnd(message.attempt, *me[:3], ledger.last_end(message.role), me.serial)
        case m.Renew() | m.RenewMany() | m.AskLease():
            return _handle_lease_query(ledger, message)
        case m.Beat():
            return None  # heartbeats are handled only in the agent's memory (`heartbeats.py`)
        case m.AskQueue() | m.AskExcerpt():
            return _handle_queue_query(ledger, message)
        case m.PrepareMany() | m.AcceptMany():
            return _receive_many(ledger, message)
        case m.Read():
            return acceptor.receive(*ledger.view(message.role), message).reply
        case _:
            with ledger.transaction(message.role) as transaction:
                held = transaction.held
                if isinstance(message, m.Accept) and message.role == VOTER_LIST:
                    held = voter_list_records.acceptable(ledger, transaction, message)
                step = acceptor.receive(
                    transaction.me, transaction.register, message, held, transaction.promised
                )
                transaction.save(step.register, _reason_of(message, step.register))
            # The commit has increased the serial if anything changed.
            return None if step.reply is None else step.reply._replace(serial=transaction.me.serial)


def _receive_many(ledger: Ledger, message: m.ManyQuery) -> m.Reply:
    """Handle a message about several roles in one transaction, each part as if it had come alone."""
    refusal = _epoch_refusal(ledger.me(), message)  # first, to avoid reading the registers in vain
    if refusal is not None:
        return refusal
    parts = message.parts
    after: dict[str, m.Register] = {}

    def change(before: Snapshot) -> dict[str, m.Register]:
        after.clear()
        for part in parts:
            step = acceptor.receive(before.me, before.registers[part.role], part, promised=before.promised)
            if isinstance(step.reply, m.State):
                after[part.role] = step.register
        return after

    me = ledger.change_registers([part.role for part in parts], change)
    return _epoch_refusal(me, message) or m.RegisterList(
        message.attempt, *me[:3], tuple(after.items()), False, me.serial
    )


def _reason_of(message: m.Message, register: m.Register) -> str:
    """Return the reason to store with the tenure: empty unless the message's tenure was accepted."""
    if isinstance(message, m.Accept | m.Stand) and register.tenure == message.tenure:
        return message.reason
    return ""


def _rolled_back_refusal(ledger: Ledger, message: m.Message) -> m.Reply | None:
    """Reply for a voter whose ledger was rolled back: such a voter no longer knows what it has promised."""
    if isinstance(message, m.Announce):
        return None
    me = ledger.me()
    return m.Refusal(message.attempt, *me[:4], m.ROLLED_BACK, me.serial)


def _list_roles(ledger: Ledger, query: m.ListRoles) -> m.Reply:
    with ledger.transaction(VOTER_LIST) as transaction:  # to read identity, roles and leases consistently
        me = transaction.me
        if query.after == IRREGULAR_ONLY:
            rows = ledger.irregular_roles()[:_ROLES_PER_REPLY]
        else:
            rows = ledger.roles(query.after, limit=_ROLES_PER_REPLY)
        leased_s = ledger.leased_s()
    refusal = _epoch_refusal(me, query)
    if refusal is not None:
        return refusal
    roles: list[str] = []
    room = codec.RESPONSE_BYTES - _ROLE_LIST_HEAD_BYTES
    for role in rows:
        room -= len(role.encode()) + 2
        if room < 0:
            break
        roles.append(role)
    more = len(roles) < len(rows) or len(rows) == _ROLES_PER_REPLY
    return m.RoleList(query.attempt, *me[:3], tuple(roles), more, leased_s, me.serial)


def _list_registers(ledger: Ledger, query: m.ListRegisters, reply_bytes: int) -> bytes:
    """Return the encoded list of registers, from a cache if the ledger has not changed.

    The metrics and watchers of all nodes poll for the same list. Each change of a register, by any process,
    increases the serial in the voter's identity. So the cache key includes the identity, which is read
    before the list: any later change makes the cached list invalid.
    """
    key = ledger.me(), query._replace(attempt=b""), reply_bytes
    if key != ledger.last_list[0]:
        reply = _list(ledger, query, reply_bytes)
        if not isinstance(reply, m.RegisterList):
            return codec.encode(reply)
        ledger.last_list = key, _encode_what_fits(reply, reply_bytes)
    return codec.with_attempt(ledger.last_list[1], query.attempt)


def _list(ledger: Ledger, query: m.ListRegisters | m.ListBallots, reply_bytes: int) -> m.Reply:
    """List registers or ballots. This may take long, so it does not take the write lock.

    Epochs only grow, so if the epoch is the same before and after, the whole list belongs to that epoch.
    """
    me, voter_list = ledger.view(VOTER_LIST)
    limit = min(reply_bytes // _MIN_BYTES_PER_ROLE[type(query)], _MAX_LISTED_ROLES)
    refusal = _epoch_refusal(me, query)
    if refusal is not None:
        return refusal
    reply: m.Reply
    head = query.attempt, *me[:3]
    if isinstance(query, m.ListRegisters):
        registers = _with_horizon(_requested_registers(ledger, query.after, limit), voter_list)
        reply = m.RegisterList(*head, registers, len(registers) == limit, me.serial)
    else:
        roles = tuple(ledger.ballots(query.after, limit))
        more = len(roles) == limit
        leased_s = ledger.leased_s()
        reply = m.BallotList(*head, roles, more, voter_list.promised, leased_s, me.serial)
    return _epoch_refusal(ledger.me(), query) or reply


def _requested_registers(ledger: Ledger, after: str, limit: int) -> list[tuple[str, m.Register]]:
    """Return a page of all registers, or of a short list (`consensus/active_roles.py`)."""
    kind, name = ListRequest.of(after)
    match kind:
        case ListKind.ALL:
            return ledger.registers(name, limit)
        case ListKind.IN_RANGE:
            roles = [role for role in ledger.roles_between(name[:-1], name, limit) if role != VOTER_LIST]
        case _:
            roles = active_names.page(ledger, kind, name, limit)
    return list(ledger.registers_of(roles).items())


def _with_horizon(
    registers: list[tuple[str, m.Register]], voter_list: m.Register
) -> tuple[tuple[str, m.Register], ...]:
    """Apply the horizon (`consensus/horizon.py`) to the registers, as a `Read` does.

    The ledger may still hold registers that are below the horizon and have not been deleted yet.
    """
    confirmed = voter_list.confirmed_ballot
    accepted = horizon.accepted(voter_list)
    return tuple((role, horizon.applied(register, confirmed, accepted)) for role, register in registers)


def _encode_what_fits(reply: m.RegisterList | m.BallotList | m.Queue | m.Excerpt, reply_bytes: int) -> bytes:
    """Encode a reply with as many of its roles or places as fit."""
    while True:
        try:
            return codec.encode(reply, most=reply_bytes)
        except codec.TooLong:
            if isinstance(reply, m.BallotList):
                reply = reply._replace(roles=reply.roles[: len(reply.roles) * 7 // 8], more=True)
            elif isinstance(reply, m.Queue | m.Excerpt):
                places = reply.queue.places
                reply = reply._replace(queue=reply.queue._replace(places=places[: len(places) * 7 // 8]))
            else:
                count = len(reply.registers) * 7 // 8
                reply = reply._replace(registers=reply.registers[:count], more=True)


def _handle_queue_query(ledger: Ledger, query: m.QueueQuery) -> m.Queue | m.Excerpt | None:
    me = ledger.me()
    queue = ledger.queue(query.role)
    if me.polity != query.polity:
        return None
    queue, skipped = queue.excerpt(query.place) if isinstance(query, m.AskExcerpt) else (queue, 0)
    queue = queue._replace(places=queue.places[:_PLACES_PER_REPLY])
    if isinstance(query, m.AskExcerpt):
        return m.Excerpt(query.attempt, *me[:3], queue, skipped, me.serial)
    return m.Queue(query.attempt, *me[:3], queue, me.serial)


def _list_tenures(ledger: Ledger, query: m.ListTenures) -> m.Reply:
    with ledger.transaction(query.role) as transaction:
        me = transaction.me
        entries = ledger.history(query.role, query.before, limit=_TENURES_PER_REPLY + 1)
    refusal = _epoch_refusal(me, query)
    if refusal is not None:
        return refusal
    # Send as many tenures as fit. A single tenure always fits, however long it is.
    for count in range(min(len(entries), _TENURES_PER_REPLY), -1, -1):
        more = count < len(entries)
        page = tuple(history.complete_terms(entries[:count], more))
        try:
            reply = m.TenureList(query.attempt, me.voter, me.polity, me.epoch, page, more, me.serial)
            codec.encode(reply)
        except ValueError:
            continue
        break
    return reply


def _list_leases(ledger: Ledger, query: m.ListLeases, reply_bytes: int) -> m.Reply:
    """List the active leases.

    The epoch is read first, because no lease from an earlier epoch can be saved after the voter has entered a
    new one.
    """
    me = ledger.me()
    return _epoch_refusal(me, query) or m.LeaseList(
        query.attempt, *me[:3], lease_list.fitting(ledger.running_leases(), reply_bytes), me.serial
    )


def _handle_lease_query(ledger: Ledger, query: m.LeaseQuery) -> m.Reply:
    refusal = _epoch_refusal(ledger.me(), query)
    if refusal is not None:
        return refusal
    if not isinstance(query, m.AskLease):
        ledger.give_lease(query)
    lease = ledger.lease(VOTER_LIST if isinstance(query, m.RenewMany) else query.role)
    # The steps above were separate transactions. Epochs only grow, so if the epoch is still the same, it was
    # the same in all of them.
    me = ledger.me()
    return _epoch_refusal(me, query) or m.Lease(
        query.attempt, *me[:3], lease.node, lease.term, lease.left_s, lease.older_s, me.serial
    )


def _epoch_refusal(
    identity: VoterIdentity, query: m.ListQuery | m.ManyQuery | m.LeaseQuery
) -> m.Refusal | None:
    """Return a refusal if the query is for a different cluster or epoch, and otherwise None."""
    if (query.polity, query.epoch) == (identity.polity, identity.epoch):
        return None
    read = m.Read(query.attempt, query.polity, query.epoch, VOTER_LIST)
    reply = acceptor.receive(identity, m.Register(), read).reply
    assert isinstance(reply, m.Refusal)
    return reply
