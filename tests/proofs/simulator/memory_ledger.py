"""A ledger in memory, for simulations."""

from collections import Counter
from contextlib import nullcontext
from fnmatch import fnmatchcase
from math import ceil

from polity_cli.core.consensus import horizon, log_copy, places, uses
from polity_cli.core.consensus.acceptor import VoterIdentity, on_entering
from polity_cli.core.consensus.active_roles import is_internal
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import NO_POLITY, Leased, Register, RoleBallots, RunningLease
from polity_cli.core.consensus.names import is_irregular
from polity_cli.core.consensus.tenure import MAX_TERM, VOTER_LIST
from polity_cli.core.voter import leases
from polity_cli.core.voter.ledger import Ledger, Transaction
from polity_cli.core.voter.registers import Snapshot, new_entries
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import LedgerError
from polity_cli.system.clock import boottime_s


def _is_in_use(role, tenure):
    if role.startswith(uses.PREFIX):
        return uses.is_in_force(tenure) and not fnmatchcase(role, "polity:use:* lock *")
    return not tenure.is_vacant or (tenure.slot and not tenure.is_forgotten)


class MemoryLedger(Ledger):
    """Behaves like `Ledger`, but nothing outlasts the process."""

    time_of_day = 0
    """The time that new entries of the history get."""

    def __init__(self, voter, clock=boottime_s):
        self._me = VoterIdentity(voter, NO_POLITY, 0, b"")
        self._registers = {}
        # By digest and page: the number of pages and the data. A transaction replaces this dict and does not
        # change it, so that a failed transaction can restore the old one.
        self._pages = {}
        self._serials = {}
        self._history = {}
        self._ends = {}
        self._clock = clock
        self._leases = {}
        self._is_locked = False

    def close(self):
        """Nothing to close."""

    def view(self, role):
        register, voter_list = self._registers.get(role), self._voter_list
        if role != VOTER_LIST:
            register = horizon.applied(register, voter_list.confirmed_ballot, horizon.accepted(voter_list))
        return self._me, register or Register()

    @property
    def _voter_list(self):
        return self._registers.get(VOTER_LIST, Register())

    def has_promised(self, ballot):
        roles = [register for role, register in self._registers.items() if role != VOTER_LIST]
        return any(register.accepted < ballot <= register.promised for register in roles)

    def busy_roles(self, after="", limit=-1):
        held = {role for (role, _, _), entry in self._history.items() if entry.holder}
        chosen = {(role, term) for (role, term, _), entry in self._history.items() if entry.is_chosen}
        found = [
            role
            for role, (_, _, tenure, _, confirmed) in self.registers(after, limit=-1)
            if _is_in_use(role, tenure)
            or (confirmed.term != tenure.term and (role, tenure.term) not in chosen and role in held)
        ]
        return set(found if limit < 0 else found[:limit])

    def recently_vacated(self, limit):
        vacant = {True: [], False: []}
        for role, (_, accepted, tenure, *_) in self.registers(limit=-1):
            if tenure.is_vacant and not (tenure.slot or tenure.is_unused or is_internal(role)):
                vacant[tenure.is_leaderless].append((accepted.round, role))
        return {role for roles in vacant.values() for _, role in sorted(roles, reverse=True)[:limit]}

    def has_batch(self, rounds, size):
        counts = Counter(register.accepted for register in self._registers.values())
        return any(b.round in rounds and not b.is_fast and count >= size for b, count in counts.items())

    def me(self):
        return self._me

    def irregular_roles(self):
        return list(filter(is_irregular, self.roles(limit=-1)))

    def roles_between(self, first, until, limit):
        return sorted(role for role in self._registers if first <= role < until)[:limit]

    def known_among(self, roles):
        return (self._registers.keys() & roles) - {VOTER_LIST}

    def registers_of(self, roles):
        return {role: self.register(role) for role in roles}

    def roles_with_prefix(self, prefix):
        return {role for role in self._registers if role.startswith(prefix)}

    def roles(self, after="", limit=1000):
        found = sorted((role for role in self._registers if role > after), key=str.encode)
        return found if limit < 0 else found[:limit]

    def registers(self, after="", limit=1000):
        return [(role, self._registers[role]) for role in self.roles(after, limit)]

    def ballots(self, after="", limit=1000):
        return [
            RoleBallots(role, known.promised, known.accepted, known.tenure.term * known.tenure.is_forgotten)
            for role, known in self.registers(after, limit)
        ]

    def history(self, role, before, limit):
        found = [entry for (of, term, _), entry in self._history.items() if of == role and term < before]
        found.sort(key=lambda entry: (-entry.term, entry.claim))
        return found if limit < 0 else found[:limit]

    def next_logged_role(self, after):
        return min((role for role, _, _ in self._history if role > after), default=None)

    def add_history(self, cluster_id, logs):
        for role, log in logs.items() if cluster_id == self._me.polity else ():
            for entry in log_copy.to_save(self.history(role, MAX_TERM, -1), log):
                self._history[role, entry.term, entry.claim] = entry

    def all_records(self):
        return [record for digest in self._pages if (record := self.record(digest))]

    def last_end(self, role):
        return self._ends.get(role, 0)

    def save_end(self, role, term, cluster_id):
        if cluster_id == self._me.polity:
            self._ends[role] = max(term, self.last_end(role))

    def has_heartbeats(self, role: str) -> bool:
        return False

    def give_lease(self, query):
        if (query.polity, query.epoch) != (self._me.polity, self._me.epoch):
            return
        now_s = self._clock()
        for lease in leases.asked_by(query):
            term, until_s, _ = self._leases.get(lease.role, (0, 0.0, ""))
            if leases.replaces(lease, term, max(0, int(1000 * (until_s - now_s)))):
                self._leases[lease.role] = lease.term, now_s + lease.left_ms / 1000, lease.node

    def lease(self, role):
        older_s = self._left_s(VOTER_LIST)
        if role not in self._leases:
            return Leased(older_s=older_s)
        term, _, node = self._leases[role]
        return Leased(node, term, self._left_s(role), older_s)

    def _queue(self, role, tenure):
        key = places.key_of(role)
        term, until_s, _ = self._leases.get(role, (0, 0.0, ""))
        tickets = [ticket for name, (ticket, _, _) in self._leases.items() if name.startswith(key)]
        left_ms = max(0, ceil(1000 * (until_s - self._clock())))
        return places.RoleQueue(tenure, term, left_ms, max(tickets, default=0), self.waiters().get(key, ()))

    def waiters(self):
        by_key = {}
        for name, (term, _, node) in self._leases.items():
            if places.is_place(name) and self._left_s(name):
                by_key.setdefault(name[: places.KEY_LENGTH], []).append((name, node, term))
        return {key: places.in_serving_order(found) for key, found in by_key.items()}

    def running_leases(self):
        return [
            RunningLease(role, node, term, ceil(1000 * (until_s - self._clock())))
            for role, (term, until_s, node) in self._leases.items()
            if self._left_s(role) and not self._is_released(role)
        ]

    def leased_s(self):
        roles = [role for role in self._leases if not places.is_place(role)]
        return max((self._left_s(role) for role in roles if not self._is_released(role)), default=0)

    def _is_released(self, role):
        confirmed = self.register(role).confirmed
        return confirmed.released and confirmed.term > self._leases[role][0]

    def _left_s(self, role):
        _, until_s, _ = self._leases.get(role, (0, 0.0, ""))
        return max(0, ceil(until_s - self._clock()))

    def transaction(self, role):
        return MemoryTransaction(self, role)

    def group(self):
        return nullcontext()

    def change_registers(self, roles, change):
        with self.transaction(VOTER_LIST) as transaction:
            registers = {role: self.view(role)[1] for role in roles}
            for role, register in change(Snapshot(self._me, transaction.promised, registers)).items():
                transaction.switch_to(role)
                transaction.save(register)
        return transaction.me

    def record(self, digest):
        kept = self._pages.get(digest, {})
        if not kept or kept[min(kept)][0] != len(kept):
            return None
        return b"".join(kept[page][1] for page in sorted(kept))

    def known_serials(self):
        return dict(self._serials)

    def remember(self, seen):
        for source, serial in seen.items():
            self._serials[source] = max(serial, self._serials.get(source, serial))

    def is_rolled_back(self, serial_entries):
        """Always false, because nothing can put an old copy in its place."""
        return False

    def check(self):
        return []


class MemoryTransaction(Transaction):
    def __init__(self, ledger, role):
        self._ledger = ledger
        self._role = role
        self._has_changed = False
        self._entered = None
        self._reason = ""
        self._left = {}  # the registers and reasons of roles that this transaction has switched away from
        self.me = VoterIdentity(b"", NO_POLITY, 0, b"")
        self.register = Register()
        self.held = frozenset()
        self.promised = ZERO

    def __enter__(self):
        ledger = self._ledger
        if ledger._is_locked:
            raise LedgerError("the ledger in memory fails: a transaction within a transaction")
        ledger._is_locked = True
        self.me, self.register = ledger.view(self._role)
        self.promised = ledger._voter_list.promised
        self._pages = ledger._pages
        if self._role == VOTER_LIST:
            self.held = frozenset(d for d in ledger._pages if ledger.record(d) is not None)
        return self

    def __exit__(self, kind, error, trace):
        ledger = self._ledger
        ledger._is_locked = False
        if kind is not None:
            ledger._pages = self._pages
            return
        if self._entered is not None:
            ledger._registers = self._entered
        self._left[self._role] = self.register, self._reason
        for role, (register, reason) in self._left.items():
            before = ledger.register(role)
            if register != before:
                ledger._registers[role] = register
                self._add_history(role, before, register, reason)
        if self._has_changed:
            self.me = self.me._replace(serial=self.me.serial + 1)
        ledger._me = self.me

    def switch_to(self, role):
        self._left[self._role] = self.register, self._reason
        self._role = role
        self.register, self._reason = self._left.get(role) or (self._ledger.view(role)[1], "")

    def save(self, register, reason=""):
        self._has_changed |= register != self.register
        self._reason = reason
        self.register = register

    def _add_history(self, role, before, register, reason):
        at = self._ledger.time_of_day
        for entry in new_entries(before, register, at, reason) if role != VOTER_LIST else ():
            key = role, entry.term, entry.claim
            known = self._ledger._history.get(key, entry)
            self._ledger._history[key] = entry._replace(
                at=at if entry.is_chosen > known.is_chosen or entry.slot > known.slot else known.at,
                is_chosen=known.is_chosen or entry.is_chosen,
                reason=known.reason or entry.reason,
            )

    def save_page(self, digest, page, pages, data):
        kept = self._ledger._pages.get(digest, {})
        if kept.get(page) != (pages, data):
            kept = {at: held for at, held in kept.items() if held[0] == pages} | {page: (pages, data)}
            self._ledger._pages = {**self._ledger._pages, digest: kept}
            self._has_changed = True
        record = self._ledger.record(digest)
        if record is None:
            return False
        if digest != voter_list_codec.digest(record):
            self._ledger._pages = {d: p for d, p in self._ledger._pages.items() if d != digest}
            return False
        self.held |= {digest}
        return True

    def enter(self, me):
        if me == self.me:
            return
        self._has_changed = True
        above = ZERO
        if self._role == VOTER_LIST:
            self.register = horizon.entered(self.register)
            above = self.register.confirmed_ballot
        self.register = on_entering(self.me, me.epoch, self.register)
        self._entered = {
            role: on_entering(self.me, me.epoch, register)
            for role, register in self._ledger._registers.items()
            if role == VOTER_LIST or register.promised >= above
        }
        self.me = me
