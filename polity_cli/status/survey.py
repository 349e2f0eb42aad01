"""Gathers the facts that `judge.py` needs, from this node's ledger and the nodes' reports."""

import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from time import monotonic, time
from typing import NamedTuple

from polity_cli.client.explain import gone_word
from polity_cli.client.queues import complete_queue, reported_standbys
from polity_cli.client.reports import NOW_S, alive_nodes, cluster_time, read_reports
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import unfit_by_role, waiting_by_role
from polity_cli.consensus.drain_marks import drained_in, mark_of, roles_in
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind, RoleUse, uses_in
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import NoQuorum
from polity_cli.run.pins import Pin, pin_in
from polity_cli.run.reasons import DRAINED, STILL_HERE
from polity_cli.run.work_lock import node_with_work
from polity_cli.status.changes import RecentChanges
from polity_cli.status.idle import IdleCause, IdleRoles
from polity_cli.status.judge import judge
from polity_cli.status.judge_nodes import VoterHealth, is_clock_right
from polity_cli.status.leases import Leases, read_leases
from polity_cli.status.work import RoleFacts, SeatFacts, Work
from polity_cli.system.clock import Deadline
from polity_cli.wire.report import NodeReport

_QUEUES_S = 1.0
_IDLE_S = 1.5
"""Short, because these steps share the time of a scrape with the list of roles."""
_CONSTANT_FRESH_S = 60.0
"""Notifications must not make each node write all day, and they send a warning only after minutes."""
_WATCHED_FRESH_S = 8.0
"""Each inspection is a write on each node. A disk that hangs still shows within 15 s."""
_ONCE_S = 10.0
"""No scrape waits for a command, and no later read can finish its work."""


class _SortedRegisters(NamedTuple):
    """The voters' list of registers, sorted by what they are. A role with one seat has that seat's name."""

    tenures: Mapping[str, Tenure]
    """By seat."""
    role_of: Mapping[str, str]
    """By seat."""
    uses: Mapping[str, RoleUse]
    service_seats: set[str]

    @classmethod
    def of(cls, listed: Mapping[str, Tenure]) -> "_SortedRegisters":
        tenures = roles_in(listed)
        uses = uses_in(listed)
        role_of = {}
        for seat in tenures:
            role, _ = split_seat(seat)
            role_of[seat] = role if role in uses else seat
        services = {role for role, use in uses.items() if use.kind is Kind.SERVICE}
        return cls(tenures, role_of, uses, {seat for seat in tenures if role_of[seat] in services})


class _Queues(NamedTuple):
    """The nodes in each queue that is known, and by role the notes of the unfit and drained standbys."""

    nodes: Mapping[str, list[str]] = {}
    notes: Mapping[str, Mapping[str, str]] = {}


class StatusSurvey:
    """Reads the facts, and remembers them for the next `update`. For `is_once`, see `RecentChanges`.

    `waiting` has the nodes that stand by, by the name of each seat whose queue is known. `marks` has the
    drained nodes. `reports` are those of the latest `ask_nodes`, and `silent` the living nodes without one.
    """

    def __init__(self, *, is_once: bool, is_constant: bool = False) -> None:
        self._is_once = is_once
        self._fresh_s = _CONSTANT_FRESH_S if is_constant else _WATCHED_FRESH_S
        if is_once:
            self._fresh_s = NOW_S
        self._idle = IdleRoles(self._now)
        self.changes = RecentChanges(is_once=is_once, now=self._now)
        self.waiting: Mapping[str, list[str]] = {}
        self.marks: Mapping[str, SeatFacts] = {}
        self.reports: Mapping[str, NodeReport] = {}
        self._pins: dict[Tenure, Pin | None] = {}
        self.silent: Collection[str] = ()
        self._asked_at = time()
        self._asked_s = monotonic()

    def ask_nodes(self, session: Session) -> None:
        """Read the reports. Do that after the registers, so that no report is older than its node's term."""
        alive = alive_nodes(session)
        self.reports = read_reports(session, alive, fresh_s=self._fresh_s)
        self.silent = set(alive) - self.reports.keys()
        voters = {voter.node for voter in session.electorate().voters}
        self._asked_at = cluster_time(self.reports, voters)
        self._asked_s = monotonic()

    def update(self, session: Session, listed: Mapping[str, Tenure], *, may_ask: bool) -> list[RoleFacts]:
        """Return the facts about each role. `listed` are the tenures of all registers.

        Without `may_ask`, only this node's ledger is read.
        """
        if may_ask and self._is_ledger_misleading(session):
            session.ignore_ledger()
        roles = _SortedRegisters.of(listed)
        leases = read_leases(session, roles.tenures) if may_ask else Leases()
        self._read_logs(session, roles, drained_in(listed), leases, may_ask=may_ask)
        queues = _Queues()
        idle: Mapping[str, IdleCause] = {}
        if may_ask:
            queues = self._read_queues(session, roles, leases)
            # A run may not know yet that its node is drained.
            self.waiting = {
                seat: [node for node in nodes if node not in self.marks]
                for seat, nodes in queues.nodes.items()
            }
            idle = self._find_idle(session, roles, leases)
        members = session.last_members or session.members()
        seats_by_role = defaultdict(list)
        for name, tenure in roles.tenures.items():
            seat = SeatFacts(
                name,
                tenure,
                gone=gone_word(tenure, members),
                idle=idle.get(name),
                log=self.changes.log(name),
                runs=self.changes.runs(name),
                left_on=_left_on(session, name, listed) if may_ask else None,
                pin=self._pin_of(session, name, listed) if may_ask else None,
            )
            seats_by_role[roles.role_of[name]].append(seat)
        return [
            self._facts_of(role, roles.uses.get(role), seats, queues) for role, seats in seats_by_role.items()
        ]

    def judge(self, facts: Iterable[RoleFacts], voters: VoterHealth | None = None) -> Work:
        return judge(facts, self._asked_at, voters, self.marks, self.reports, self.silent)

    def _now(self) -> float:
        """Return the Unix time by the voters' clocks."""
        return self._asked_at + monotonic() - self._asked_s

    def _is_ledger_misleading(self, session: Session) -> bool:
        """Whether this node's ledger may show leases that are over, or has the times of a wrong clock."""
        own = self.reports.get(session.node)
        if own is None:
            # A socket that nobody answers is that of a dead agent, whose voter has missed renewals.
            return not session.has_agent and os.path.exists(session.file_of("socket"))
        return bool(own.disk_fault) or not is_clock_right(own, self._asked_at)

    def _read_logs(
        self,
        session: Session,
        roles: _SortedRegisters,
        drained: Mapping[str, Tenure],
        leases: Leases,
        *,
        may_ask: bool,
    ) -> None:
        """Bring `changes` and `marks` up to date."""
        marks = {mark_of(node): tenure for node, tenure in drained.items()}
        self.changes.update(
            session,
            {**marks, **roles.tenures},
            may_ask=may_ask,
            services=roles.service_seats,
            running=leases.running,
            clocks_agree=all(is_clock_right(report, self._asked_at) for report in self.reports.values()),
        )
        self.marks = {
            node: SeatFacts(node, tenure, log=self.changes.log(mark_of(node)))
            for node, tenure in drained.items()
        }

    def _read_queues(self, session: Session, roles: _SortedRegisters, leases: Leases) -> _Queues:
        """Read the queues, unless the list of `leases` has them, and add what one voter has missed."""
        deadline = Deadline(_ONCE_S if self._is_once else _QUEUES_S)
        waiting = dict(
            leases.waiting or waiting_by_role(session, roles.tenures, deadline, also=roles.service_seats)
        )
        notes = leases.unfit
        if leases.waiting is None:
            known = {roles.role_of[seat] for seat in roles.service_seats if seat in waiting}
            notes = unfit_by_role(session, known, deadline)
        reported = reported_standbys(self.reports, drained=self.marks)
        services = {roles.role_of[seat] for seat in roles.service_seats}
        for role in sorted(services & waiting.keys()):
            waiting[role] = complete_queue(
                session, role, waiting[role], reported.get(role, ()), self.silent, deadline
            )
        return _Queues(waiting, notes)

    def _find_idle(self, session: Session, roles: _SortedRegisters, leases: Leases) -> dict[str, IdleCause]:
        return self._idle.find(
            session,
            roles.tenures,
            _ONCE_S if self._is_once else _IDLE_S,
            services=roles.service_seats,
            running=leases.running,
            unattended={seat for seat, role in roles.role_of.items() if self.waiting.get(role) == []},
        )

    def _facts_of(self, role: str, use: RoleUse | None, seats: list[SeatFacts], queues: _Queues) -> RoleFacts:
        notes = queues.notes.get(role, {})
        fit = {*queues.nodes.get(role, ()), *(node for node, why in notes.items() if why == DRAINED)}
        return RoleFacts(
            role,
            use,
            seats,
            waiting=self.waiting.get(role),
            unfit={node: why.removeprefix(STILL_HERE) for node, why in notes.items() if why != DRAINED},
            drained=sorted(fit & self.marks.keys()),
            strays=[node for node, why in notes.items() if why.startswith(STILL_HERE)],
        )

    def _pin_of(self, session: Session, seat: str, listed: Mapping[str, Tenure]) -> Pin | None:
        """Return the seat's pin. Each pin costs one query, for its reason. Raises NoQuorum."""
        lock = listed.get(lock_of(seat))
        if lock is None or not lock.is_pinned:
            return None
        if lock not in self._pins:
            self._pins[lock] = pin_in(session, seat, lock, Deadline(_IDLE_S))
        return self._pins[lock]


def _left_on(session: Session, seat: str, listed: Mapping[str, Tenure]) -> str | None:
    """Return the node without the role on which the seat's work may still be.

    A node that has both the role and its work lock costs no query.
    """
    lock = listed.get(lock_of(seat))
    if lock is None or lock.holder in (None, listed[seat].holder):
        return None
    try:
        return node_with_work(session, lock_of(seat), lock, Deadline(_IDLE_S))
    except NoQuorum:
        return lock.holder
