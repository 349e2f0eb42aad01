"""Reads the state of the cluster from this node, for `polity status`, the status page and the metrics.

The voters are queried only on demand. The result is cached for a few seconds, so their load does not depend
on how many browsers have the page open.
"""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from typing import Any, NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.explain import recall_command
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.active_roles import RECENT_ROLES
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.membership.advice import advice_on_voters, summary
from polity_cli.core.membership.voters import VoterListStatus, answering_voters
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.slow_agent import is_large_cluster
from polity_cli.core.wire.report import NodeReport
from polity_cli.errors import NoQuorum, NotFounded, PolityError, TwoPolities
from polity_cli.monitoring.status.changes import HolderChange
from polity_cli.monitoring.status.node_problems import VoterHealth
from polity_cli.monitoring.status.overview import overview
from polity_cli.monitoring.status.survey import StatusSurvey
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts, Work
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, monotonic, thread_time, time, utc
from polity_cli.system.waits import waiting_for

_MIN_CACHE_S = 2.0
"""The minimum cache time limits the load on the voters, while keeping the status page responsive."""
_MAX_CACHE_S = 10.0
"""The maximum cache time, and so the longest delay of an alert, however much a read costs."""
_MAX_CONSTANT_CACHE_S = _MAX_CACHE_S / 2
"""The same for notifications, which need two reads to confirm a problem."""
_TARGET_CPU_SHARE = 0.001
"""The share of a core that reads should take. If a read takes 10 ms, its result is cached for 10 s."""
_CONSTANT_CPU_SHARE = 0.01
"""The same for notifications."""
_SERF_TIMEOUT_S = 5.0
"""The timeout for calls to Serf.

This is half of Prometheus's 10 s timeout, so that a scrape can still report that Serf is hanging.
"""
_ROLES_TIMEOUT_S = 3.0
"""The time limit while no quorum has answered. It is short, so that a scrape can report that in time."""
_LISTING_TIMEOUT_S = 7.0
"""The time limit for listing the roles once a quorum has answered.

Voters that run as hooks are slow, but Prometheus waits only 10 s.
"""
_VOTERS_TIMEOUT_S = 2.0
"""How long to wait for the voters to respond.

This limit is short, because the roles must also be listed before a scrape times out.
"""
_ONE_SHOT_TIMEOUT_S = 30.0
"""A one-shot command gets more time, because no scrape is waiting and no later read can finish the work."""


class StatusView(NamedTuple):
    """The response of `GET /status` (docs/reference/json.md), as an object and as JSON.

    `work` is None unless a quorum has just confirmed the roles.
    """

    data: dict[str, Any]
    body: bytes
    work: Work | None = None
    error: PolityError | None = None
    facts: Sequence[RoleFacts] = ()
    changes: Sequence[HolderChange] = ()
    reports: Mapping[str, NodeReport] = frozendict()

    @property
    def may_omit_roles(self) -> bool:
        return _may_omit_roles(self.facts)


class Status:
    """Reads and caches the state of the cluster. Set `is_once` to allow a single read more time.

    Set `is_constant` for a reader that polls continuously at its own interval. It gets a shorter cache time.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        is_once: bool = False,
        is_constant: bool = False,
        client: Client | None = None,
    ) -> None:
        self._is_once = is_once
        self._is_constant = is_constant
        self._client = client or Client(settings)
        self._view = StatusView({}, b"")
        self._expires_s = 0.0
        self._previous_cpu_s = 0.0
        self._node: str | None = None
        self._cluster_id: bytes | None = None
        self._survey = StatusSurvey(is_once=is_once)
        self._tenures: Mapping[str, Tenure] = {}
        self._facts: list[RoleFacts] = []
        self._nodes: list[dict[str, object]] = []
        self._roles: list[dict[str, object]] = []
        self._addresses: dict[str, str] = {}
        self._confirmed_at: int | None = None

    @waiting_for("the voters, and for the reports of the nodes")
    def read(self) -> StatusView:
        """Return the state of the cluster. Blocks while it asks the voters, if the cache has expired."""
        if monotonic() < self._expires_s:
            return self._view
        cpu_before_s = thread_time()
        self._view = self._ask()
        cpu_s = thread_time() - cpu_before_s
        cost_s = min(cpu_s, self._previous_cpu_s)  # a single read may be slow because of a backlog
        self._previous_cpu_s = cpu_s
        self._expires_s = monotonic() + self._cache_s(cost_s)
        return self._view

    def _cache_s(self, cost_s: float) -> float:
        """Return how long to keep the result of a read that takes `cost_s` of processor time."""
        if self._is_constant:
            return min(cost_s / _CONSTANT_CPU_SHARE, _MAX_CONSTANT_CACHE_S)
        return max(min(cost_s / _TARGET_CPU_SHARE, _MAX_CACHE_S), _MIN_CACHE_S)

    def _ask(self) -> StatusView:
        """Ask the voters. Without a quorum, report the newest holders that this node knows."""
        error: PolityError | None = None
        voters: VoterListStatus | None = None
        work: Work | None = None
        # A scrape has no time to spare for a slow agent.
        options = SessionOptions(waits_for_agent=self._is_once, advises_rescue=True)
        try:
            with self._client.session(limit_s=_SERF_TIMEOUT_S, options=options) as session:
                self._node = session.node
                try:
                    voters = answering_voters(session, deadline=Deadline(_VOTERS_TIMEOUT_S))
                except TwoPolities as failure:  # this node's own cluster may still report its roles
                    error = failure
                self._survey.reports = {}
                try:
                    self._read_roles(session, voters)
                finally:  # the nodes are known without a quorum too
                    if voters is not None:
                        voters = voters.with_reports(self._survey.reports)
                    self._nodes = _nodes(session, voters, self._survey.reports)
                work = self._survey.evaluate(self._facts, _voter_health(voters) if voters else None)
        except PolityError as failure:
            error = error or failure
        return self._view_of(voters, work, error)

    def _view_of(
        self, voters: VoterListStatus | None, work: Work | None, error: PolityError | None
    ) -> StatusView:
        changes = self._survey.changes
        data = {
            "node": self._node,
            "outcome": _outcome(error),
            "error": "" if error is None else str(error),
            "hint": "" if error is None else error.hint,
            "is_unfounded": isinstance(error, NotFounded),
            "asked": utc(int(time())),
            "confirmed": None if self._confirmed_at is None else utc(self._confirmed_at),
            "electorate": None if voters is None else summary(voters),
            "work": None if work is None else work.data(),
            "overview": [] if work is None else [entry.data() for entry in overview(work)],
            "nodes": self._nodes,
            "addresses": self._addresses,
            "roles": self._roles,
            "may_omit_roles": _may_omit_roles(self._facts),
            "changes": [change.data() for change in changes.newest()],
            "slots": [{"role": role, **run.data()} for role, run in changes.slots()],
        }
        body = json.dumps(data, separators=(",", ":")).encode()
        return StatusView(data, body, work, error, self._facts, changes.newest(), self._survey.reports)

    def _read_roles(self, session: Session, voters: VoterListStatus | None) -> None:
        """Ask a quorum who holds what. Raises NoQuorum."""
        self._reset_if_cluster_changed(session.voter_list(deadline=Deadline(_ROLES_TIMEOUT_S)).polity)
        try:
            tenures = read_active(session, Deadline(self._list_timeout_s(voters)), with_recent=True)
        except NoQuorum:
            self._survey.ask_nodes(session, self._reporters_without_quorum(session))
            self._update_from_ledger(session)
            raise
        self._confirmed_at = int(time())
        self._survey.ask_nodes(session)
        is_silent = voters and any(row.node == session.node and not row.answers for row in voters.voters)
        with own_voter.ignoring_ledger(session) if is_silent else nullcontext():
            voted = [row.node for row in voters.voters if row.answers] if voters else []
            self._update_roles(session, tenures, has_quorum=True, voted=voted)

    def _update_from_ledger(self, session: Session) -> None:
        """Add the changes that this node's ledger has seen since the last read, which may be days ago."""
        known = own_voter.current_tenures(session, also=self._tenures)
        newer = {name: it for name, it in known.items() if it.term > self._tenures.get(name, VACANT).term}
        if newer or self._confirmed_at is None:
            self._confirmed_at = None
            self._update_roles(session, {**self._tenures, **newer}, has_quorum=False)

    def _reporters_without_quorum(self, session: Session) -> list[str] | None:
        """Return the nodes to ask for reports, or None for all.

        A constant reader reports only that the quorum is lost, which is not worth asking a large cluster.
        """
        if not self._is_constant or not is_large_cluster(members := session.members()):
            return None
        return [node.name for node in members if node.is_live_voter or node.name == session.node]

    def _reset_if_cluster_changed(self, cluster_id: bytes) -> None:
        """Forget all roles if the cluster ID has changed, because the new cluster's terms are unrelated."""
        if cluster_id == self._cluster_id:
            return
        self._cluster_id = cluster_id
        self._confirmed_at = None
        self._tenures, self._facts, self._roles = {}, [], []
        self._survey = StatusSurvey(is_once=self._is_once)

    def _list_timeout_s(self, voters: VoterListStatus | None) -> float:
        if voters is None or voters.quorum_margin < 0:
            return _ROLES_TIMEOUT_S
        return _ONE_SHOT_TIMEOUT_S if self._is_once else _LISTING_TIMEOUT_S

    def _update_roles(
        self, session: Session, tenures: Mapping[str, Tenure], *, has_quorum: bool, voted: Sequence[str] = ()
    ) -> None:
        """Rebuild the facts, the addresses of holders and voters, and the roles' JSON."""
        self._tenures = tenures
        self._facts = self._survey.update(session, tenures, may_ask=has_quorum, voted=voted)
        members = {node.name: node for node in session.last_members}
        holders = {tenure.holder for tenure in tenures.values()}
        voters = {voter.node for voter in session.voter_list().voters}
        self._addresses = {
            name: node.host
            for name, node in members.items()
            if node.address and (name in holders or name in voters)
        }
        seats = [(facts, seat) for facts in self._facts for seat in facts.seats]
        seats.sort(key=lambda pair: pair[1].name.encode())
        self._roles = [
            self._role_data(facts, seat, members.get(seat.tenure.holder or "")) for facts, seat in seats
        ]

    def _role_data(self, facts: RoleFacts, seat: SeatFacts, holder: Node | None) -> dict[str, object]:
        """Return a seat as a JSON object. `holder` is None unless Serf knows the holder's node."""
        change = self._survey.changes.latest(seat.name)
        is_present = holder is not None and holder.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)
        is_gone = seat.is_held and not is_present
        is_stuck = self._confirmed_at is not None and (is_gone or seat.idle is not None)
        needs_recall = (
            is_stuck and seat.lease is None
        )  # an election with a lease moves by itself, and no sooner
        return {
            "role": seat.name,
            "holder": seat.tenure.holder,
            "term": seat.tenure.term,
            "holder_status": None if holder is None else holder.status,
            "since": None if change is None else utc(change.at),
            "reason": "" if change is None else change.reason,
            "waiting": self._survey.waiting.get(seat.name),
            "idle": None if seat.idle is None else str(seat.idle),
            "recall": recall_command(seat.name, seat.tenure) if needs_recall else None,
            "is_elected": facts.is_elected(seat),
            "is_leaderless": facts.may_be_elected and seat.tenure.is_leaderless,
        }


def _may_omit_roles(roles: Sequence[RoleFacts]) -> bool:
    """Return whether there are so many vacant locks or elected roles that older ones may be missing."""
    tenures = (seat.tenure for facts in roles for seat in facts.seats)
    counts = Counter(tenure.is_leaderless for tenure in tenures if tenure.is_vacant and not tenure.slot)
    return any(count >= RECENT_ROLES for count in counts.values())


def _outcome(error: PolityError | None) -> str:
    if error is None:
        return "told"
    if isinstance(error, NoQuorum):
        return "no_quorum"
    return "error"


def _voter_health(voter_status: VoterListStatus) -> VoterHealth:
    unwritable = tuple(row.node for row in voter_status.voters if row.enrolled and row.disk_fault)
    silent = tuple(row.node for row in voter_status.voters if row.enrolled and not row.answers)
    return VoterHealth(
        voter_status.population,
        voter_status.quorum_margin,
        advice_on_voters(voter_status),
        unwritable,
        silent,
        voter_status.stale,
    )


def _nodes(
    session: Session, voter_status: VoterListStatus | None, reports: Mapping[str, NodeReport]
) -> list[dict[str, object]]:
    """List Serf's members and any voters unknown to Serf, omitting non-voters that have left."""
    voters = {row.node for row in voter_status.voters if row.enrolled} if voter_status else set()
    known = {
        node.name: node.status
        for node in session.members()
        if node.name in {*voters, session.node} or not (node.status == MemberStatus.LEFT or node.is_retired)
    }
    statuses = dict.fromkeys(voters, "unknown") | known
    return [
        {
            "node": node,
            "status": statuses[node],
            "is_voter": node in voters,
            "has_report": node in reports,
            "version": reports[node].version if node in reports else None,
        }
        for node in sorted(statuses)
    ]
