"""Gathers the facts that `judge.py` needs, from this node's ledger and the nodes' reports."""

import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from time import monotonic, time

from polity_cli.client.explain import gone_word
from polity_cli.client.reports import NOW_S, alive_nodes, cluster_time, read_reports
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import unfit_by_role, waiting_by_role
from polity_cli.consensus.drain_marks import drained_in, mark_of, roles_in
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind, uses_in
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import NoQuorum
from polity_cli.run.pins import Pin, pin_in
from polity_cli.run.reasons import DRAINED, STILL_HERE
from polity_cli.run.work_lock import node_with_work
from polity_cli.status.changes import RecentChanges
from polity_cli.status.idle import IdleRoles
from polity_cli.status.judge import judge
from polity_cli.status.judge_nodes import CLOCK_OFF_S, Voters
from polity_cli.status.leases import Leases, read_leases
from polity_cli.status.queues import complete_queue, reported_standbys
from polity_cli.status.work import RoleFacts, SeatFacts, Work
from polity_cli.system.clock import Deadline
from polity_cli.wire.report import NodeReport

_QUEUES_S, _IDLE_S = 1.0, 1.5
"""Short, because these steps share the time of a scrape with the list of roles."""
_CONSTANT_FRESH_S = 60.0
"""Notifications must not make each node write all day, and they send a warning only after minutes."""
_WATCHED_FRESH_S = 8.0
"""Each inspection is a write on each node. A disk that hangs still shows within 15 s."""
_ONCE_S = 10.0
"""No scrape waits for a command, and no later read can finish its work."""


class Survey:
    """Remembers what it has read, for the next `update`. For `is_once`, see `RecentChanges`.

    `waiting` has the nodes that stand by, by the name of each seat whose queue is known. `marks` has the
    drained nodes. `reports` are those of the latest `ask_nodes`, and `silent` the living nodes without one.
    """

    def __init__(self, *, is_once: bool, is_constant: bool = False) -> None:
        self._is_once = is_once
        self._fresh_s = NOW_S if is_once else _CONSTANT_FRESH_S if is_constant else _WATCHED_FRESH_S
        self._idle = IdleRoles(self._now)
        self.changes = RecentChanges(is_once=is_once, now=self._now)
        self.waiting: Mapping[str, list[str]] = {}
        self.marks: Mapping[str, SeatFacts] = {}
        self.reports: Mapping[str, NodeReport] = {}
        self._pins: dict[Tenure, Pin | None] = {}
        self.silent: Collection[str] = ()
        self._asked_at, self._asked_s = time(), monotonic()

    def _now(self) -> float:
        """The Unix time by the voters' clocks."""
        return self._asked_at + monotonic() - self._asked_s

    def ask_nodes(self, session: Session) -> None:
        """Read the reports. Do that after the registers, so that no report is older than its node's term."""
        alive = alive_nodes(session)
        self.reports = read_reports(session, alive, fresh_s=self._fresh_s)
        self.silent = set(alive) - self.reports.keys()
        voters = {it.node for it in session.electorate().voters}
        self._asked_at, self._asked_s = cluster_time(self.reports, voters), monotonic()

    def _is_ledger_misleading(self, session: Session) -> bool:
        """Whether this node's ledger may show leases that are over, or has the times of a wrong clock."""
        if (own := self.reports.get(session.node)) is None:
            return not session.has_agent and os.path.exists(session.file_of("socket"))
        return bool(own.disk_fault) or abs(own.clock_at - self._asked_at) > CLOCK_OFF_S

    def _do_clocks_agree(self) -> bool:
        return all(abs(report.clock_at - self._asked_at) <= CLOCK_OFF_S for report in self.reports.values())

    def judge(self, facts: Iterable[RoleFacts], voters: Voters | None = None) -> Work:
        return judge(facts, self._asked_at, voters, self.marks, self.reports, self.silent)

    def update(self, session: Session, listed: Mapping[str, Tenure], *, may_ask: bool) -> list[RoleFacts]:
        """`listed` includes the records of uses. Without `may_ask`, only the ledger is read."""
        if may_ask and self._is_ledger_misleading(session):
            session.ignore_ledger()
        uses = uses_in(listed)
        tenures, drained = roles_in(listed), drained_in(listed)
        role_of = {name: base if (base := split_seat(name)[0]) in uses else name for name in tenures}
        services = {
            name for name, role in role_of.items() if role in uses and uses[role].kind is Kind.SERVICE
        }
        running, waiting, unfit = read_leases(session, tenures) if may_ask else Leases()
        marks = {mark_of(node): tenure for node, tenure in drained.items()}
        self.changes.update(
            session,
            marks | tenures,
            may_ask=may_ask,
            services=services,
            running=running,
            clocks_agree=self._do_clocks_agree(),
        )
        self.marks = {
            node: SeatFacts(node, tenure, log=self.changes.log(mark_of(node)))
            for node, tenure in drained.items()
        }
        queued: Mapping[str, list[str]] = {}
        idle: Mapping[str, str] = {}
        if may_ask:
            deadline = Deadline(_ONCE_S if self._is_once else _QUEUES_S)
            queued = waiting or waiting_by_role(session, tenures, deadline, also=services)
            if waiting is None:
                known = {role_of[name] for name in services & queued.keys()}
                unfit = unfit_by_role(session, known, deadline)
            queued = self._complete_queues(session, queued, {role_of[name] for name in services}, deadline)
            # A run may not know yet that its node is drained.
            self.waiting = {name: [it for it in nodes if it not in drained] for name, nodes in queued.items()}
            unattended = {name for name, role in role_of.items() if self.waiting.get(role) == []}
            idle_s = _ONCE_S if self._is_once else _IDLE_S
            idle = self._idle.find(
                session, tenures, idle_s, services=services, running=running, unattended=unattended
            )
        members = session.last_members or session.members()
        seats = defaultdict(list)
        for name, tenure in tenures.items():
            log, runs = self.changes.log(name), self.changes.runs(name)
            seats[role_of[name]].append(
                SeatFacts(
                    name,
                    tenure,
                    gone_word(tenure, members),
                    idle.get(name),
                    log,
                    runs,
                    _left_on(session, name, listed) if may_ask else None,
                    self._pin_of(session, name, listed) if may_ask else None,
                )
            )
        facts = []
        for role, found in seats.items():
            notes = unfit.get(role, {})
            ready = {*queued.get(role, ()), *(node for node, why in notes.items() if why == DRAINED)}
            strays = [node for node, why in notes.items() if why.startswith(STILL_HERE)]
            failures = {node: why.removeprefix(STILL_HERE) for node, why in notes.items() if why != DRAINED}
            standbys = self.waiting.get(role)
            facts.append(
                RoleFacts(
                    role, uses.get(role), found, standbys, failures, sorted(ready & drained.keys()), strays
                )
            )
        return facts

    def _complete_queues(
        self, session: Session, queued: Mapping[str, list[str]], services: set[str], deadline: Deadline
    ) -> dict[str, list[str]]:
        """Add the standbys that only other voters know, so that a voter's reboot causes no false alarm."""
        reported = reported_standbys(self.reports, drained=self.marks)
        completed = dict(queued)
        for role in sorted(services & queued.keys()):
            standbys = reported.get(role, ())
            completed[role] = complete_queue(session, role, queued[role], standbys, self.silent, deadline)
        return completed

    def _pin_of(self, session: Session, seat: str, listed: Mapping[str, Tenure]) -> Pin | None:
        """Return the seat's pin. Each pin costs one query, for its reason. Raises NoQuorum."""
        lock = listed.get(lock_of(seat))
        if lock is None or not lock.is_pinned:
            return None
        if lock not in self._pins:
            self._pins[lock] = pin_in(session, seat, lock, Deadline(_IDLE_S))
        return self._pins[lock]


def _left_on(session: Session, seat: str, listed: Mapping[str, Tenure]) -> str | None:
    """A node that has both the role and its work lock costs no query."""
    lock = listed.get(lock_of(seat))
    if lock is None or lock.holder in (None, listed[seat].holder):
        return None
    try:
        return node_with_work(session, lock_of(seat), lock, Deadline(_IDLE_S))
    except NoQuorum:
        return lock.holder
