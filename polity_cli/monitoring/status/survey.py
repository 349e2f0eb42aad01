"""Gathers the facts that `evaluation.py` needs: the cluster view and the recent history of each role."""

import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import nullcontext
from typing import NamedTuple

from polity_cli.core.client.explain import gone_word
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of, roles_in
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.own_voter import ignoring_ledger
from polity_cli.core.operations.reports import NOW_S, cluster_time, read_reports
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.status.changes import RecentChanges
from polity_cli.monitoring.status.elections import ElectedRoles
from polity_cli.monitoring.status.evaluation import evaluate
from polity_cli.monitoring.status.idle import IdleCause, IdleRoles
from polity_cli.monitoring.status.node_problems import VoterHealth, is_clock_right
from polity_cli.monitoring.status.shared_lease import SharedLease
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts, Work
from polity_cli.monitoring.view.queues import read_member_view
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.pins import Pin, pin_in
from polity_cli.system.clock import Deadline, monotonic, time

_QUEUES_TIMEOUT_S = 2.0
_IDLE_TIMEOUT_S = 1.5
"""These limits are short, because the roles must also be listed before a scrape times out."""
_MAX_INSPECTION_AGE_S = 8.0
"""The maximum age of a node's inspection for the status page, the metrics and notifications.

Each inspection causes a write on every node, but an older one would delay the alert for a failed disk.
"""
_ONE_SHOT_TIMEOUT_S = 10.0
"""A one-shot command gets more time, because no scrape is waiting and no later read can finish the work."""


class _SortedRegisters(NamedTuple):
    """The voters' registers, grouped by purpose. A role with one seat has the same name as that seat."""

    tenures: Mapping[str, Tenure]
    """The tenure of each seat."""
    role_of: Mapping[str, str]
    """The role that each seat belongs to."""
    uses: Mapping[str, RoleUse]
    service_seats: set[str]

    @classmethod
    def of(cls, view: View) -> _SortedRegisters:
        tenures = roles_in(view.registers)
        uses = view.uses
        role_of = {}
        for seat in tenures:
            role, _ = split_seat(seat)
            role_of[seat] = role if role in uses else seat
        services = {role for role, use in uses.items() if use.kind is Kind.SERVICE}
        return cls(tenures, role_of, uses, {seat for seat in tenures if role_of[seat] in services})


class StatusSurvey:
    """Reads the facts, and remembers them for the next `update`. `is_once` gives a single one more time.

    `waiting` has the nodes in each known queue, eligible or not, by the seat's name. `marks` has the
    drained nodes. `reports` are those of the latest `ask_nodes`.
    """

    def __init__(self, *, is_once: bool) -> None:
        self._is_once = is_once
        self._max_age_s = NOW_S if is_once else _MAX_INSPECTION_AGE_S
        self._idle = IdleRoles(self._now)
        self._elected = ElectedRoles()
        self._shared_lease = SharedLease()
        self._voted: Collection[str] = ()
        self.changes = RecentChanges(is_once=is_once, now=self._now)
        self.waiting: Mapping[str, list[str]] = {}
        self.marks: Mapping[str, SeatFacts] = {}
        self.reports: Mapping[str, NodeReport] = {}
        self._pins: dict[Tenure, Pin | None] = {}
        self._view = View()
        self._asked_at = time()
        self._asked_s = monotonic()

    def ask_nodes(self, session: Session, nodes: Collection[str] | None = None) -> None:
        """Read the reports of `nodes`, by default of all.

        Do that after the registers, so that no report is older than its node's term.
        """
        self.reports = read_reports(session, nodes, fresh_s=self._max_age_s)
        voters = {voter.node for voter in session.voter_list().voters}
        self._asked_at = cluster_time(self.reports, voters)
        self._asked_s = monotonic()

    def update(
        self, session: Session, listed: Mapping[str, Tenure], *, may_ask: bool, voted: Collection[str] = ()
    ) -> list[RoleFacts]:
        """Return the facts about each role. `listed` is the result of `read_active`.

        Without `may_ask`, only this node's ledger is read. The nodes in `voted` have just answered as voters.
        """
        self._voted = voted
        is_misleading = may_ask and self._is_ledger_misleading(session)
        with ignoring_ledger(session) if is_misleading else nullcontext():
            return self._read_facts(session, listed, may_ask=may_ask)

    def _read_facts(
        self, session: Session, listed: Mapping[str, Tenure], *, may_ask: bool
    ) -> list[RoleFacts]:
        view = self._view = self._read_view(session, listed, may_ask=may_ask)
        roles = _SortedRegisters.of(view)
        self._read_logs(session, roles, may_ask=may_ask)
        idle: Mapping[str, IdleCause] = {}
        if may_ask:
            # A run may not know yet that its node is drained.
            self.waiting = {
                seat: [node for node in view.places(seat) if view.takes_work(node)] if places else []
                for seat, places in view.queues.items()
            }
            idle = self._find_idle(session, roles)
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
                left_on=view.left_on(name) if may_ask else None,
                pin=self._pin_of(session, name, listed) if may_ask else None,
            )
            seats_by_role[roles.role_of[name]].append(seat)
        facts = [RoleFacts(role, roles.uses.get(role), seats) for role, seats in seats_by_role.items()]
        if not may_ask:
            return facts
        deadline = Deadline(_ONE_SHOT_TIMEOUT_S if self._is_once else _IDLE_TIMEOUT_S)
        self._shared_lease.update(session, deadline.within(deadline.left_s() / 2))
        return self._elected.with_faults(session, facts, view, self._voted, self._now(), deadline)

    def evaluate(self, facts: Iterable[RoleFacts], voters: VoterHealth | None = None) -> Work:
        return evaluate(facts, self._view, self._asked_at, voters, self.marks, self._shared_lease.problems())

    def _read_view(self, session: Session, listed: Mapping[str, Tenure], *, may_ask: bool) -> View:
        if not may_ask:
            return read_member_view(session)._replace(registers=listed, reports=self.reports)
        deadline = Deadline(_ONE_SHOT_TIMEOUT_S if self._is_once else _QUEUES_TIMEOUT_S)
        return read_view(
            session, registers=listed, reports=self.reports, is_for_display=True, deadline=deadline
        )

    def _now(self) -> float:
        """Return the Unix time by the voters' clocks."""
        return self._asked_at + monotonic() - self._asked_s

    def _is_ledger_misleading(self, session: Session) -> bool:
        """Return whether the local ledger may have outdated leases, or timestamps from a wrong clock."""
        local_report = self.reports.get(session.node)
        if local_report is None:
            # If the socket exists but does not answer, the agent has died, so its voter has missed renewals.
            return not session.has_agent and os.path.exists(session.file_of("socket"))
        return bool(local_report.disk_fault) or not is_clock_right(local_report, self._asked_at)

    def _read_logs(self, session: Session, roles: _SortedRegisters, *, may_ask: bool) -> None:
        """Bring `changes` and `marks` up to date."""
        drained = self._view.drained
        marks = {mark_of(node): tenure for node, tenure in drained.items()}
        self.changes.update(
            session,
            {**marks, **roles.tenures},
            may_ask=may_ask,
            services=roles.service_seats,
            running=self._view.renewed,
            clocks_agree=all(is_clock_right(report, self._asked_at) for report in self.reports.values()),
        )
        self.marks = {
            node: SeatFacts(node, tenure, log=self.changes.log(mark_of(node)))
            for node, tenure in drained.items()
        }

    def _find_idle(self, session: Session, roles: _SortedRegisters) -> dict[str, IdleCause]:
        return self._idle.find(
            session,
            roles.tenures,
            _ONE_SHOT_TIMEOUT_S if self._is_once else _IDLE_TIMEOUT_S,
            services=roles.service_seats,
            running=self._view.renewed,
            unattended={seat for seat, role in roles.role_of.items() if self.waiting.get(role) == []},
        )

    def _pin_of(self, session: Session, seat: str, listed: Mapping[str, Tenure]) -> Pin | None:
        """Return the seat's pin. Each pin costs one query, for its reason. Raises NoQuorum."""
        lock = listed.get(lock_of(seat))
        if lock is None or not lock.is_pinned:
            return None
        if lock not in self._pins:
            self._pins[lock] = pin_in(session, seat, lock, Deadline(_IDLE_TIMEOUT_S))
        return self._pins[lock]
