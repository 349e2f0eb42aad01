"""The state of the cluster as this node sees it: for the page, `GET /status` and the metrics.

The voters are asked only on demand. The result is cached for some seconds, so the load on the voters does not
depend on the number of browsers that show the page.
"""

import json
from collections.abc import Mapping
from time import monotonic, thread_time, time
from typing import NamedTuple

from polity_cli.client import own_voter
from polity_cli.client.client import Client
from polity_cli.client.explain import recall_words
from polity_cli.client.session import Session
from polity_cli.client.waiters import waiting_by_role
from polity_cli.config.settings import Settings
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum, NotFounded, PolityError, TwoPolities
from polity_cli.membership.advice import summary
from polity_cli.membership.voters import voter_list
from polity_cli.status.changes import RecentChanges
from polity_cli.status.idle import IdleRoles
from polity_cli.system.clock import Deadline, utc

_MIN_CACHE_S = 2.0
"""Bounds the load on the voters, and is short enough for a person who watches the page."""
_MAX_CACHE_S = 14.0
"""Less than the common scrape interval of Prometheus, 15 s."""
_TARGET_CPU_SHARE = 0.001
"""The share of a core that reads should take. If a read takes 10 ms, its result is cached for 10 s."""
_MAX_CPU_SHARE = 0.01
"""Overrides `_MAX_CACHE_S`, which becomes necessary with thousands of roles."""
_SERF_S = 5.0
"""Half of the 10 s that Prometheus waits, so that a scrape can still report that Serf hangs."""
_ROLES_S = 3.0
"""The time limit while no quorum has answered. Short, so that a scrape can report that in time."""
_MANY_ROLES_S = 7.0
"""The time limit for listing the roles once a quorum has answered. Hooks are slow, but Prometheus waits only
10 s."""
_VOTERS_S, _QUEUES_S, _IDLE_S = 2.0, 1.0, 1.5
"""Short, because these steps share the time of a scrape with the list of roles."""
_ONCE_ROLES_S, _ONCE_IDLE_S = 30.0, 10.0
"""No scrape waits for `polity metrics`, and no later read can finish its work."""


class View(NamedTuple):
    """The response of `GET /status` (docs/json.md), as an object and as JSON."""

    data: dict[str, object]
    body: bytes


class Status:
    """Reads and caches the state of the cluster. For `is_once`, see `RecentChanges`."""

    def __init__(self, settings: Settings, *, is_once: bool = False) -> None:
        self._is_once = is_once
        self._client = Client(settings)
        self._view = View({}, b"")
        self._expires_s = self._cpu_s = 0.0
        self._node: str | None = None
        self._polity: bytes | None = None
        self._changes = RecentChanges()
        self._idle = IdleRoles()
        self._roles: list[dict[str, object]] = []
        self._addresses: dict[str, str] = {}
        self._confirmed_at: int | None = None

    def read(self) -> View:
        """Return the state of the cluster. Blocks while it asks the voters, if the cache has expired."""
        if monotonic() >= self._expires_s:
            cpu_before_s = thread_time()
            data = self._ask()
            self._view = View(data, json.dumps(data, separators=(",", ":")).encode())
            previous_cpu_s, self._cpu_s = self._cpu_s, thread_time() - cpu_before_s
            cost_s = min(previous_cpu_s, self._cpu_s)  # a single read may have a backlog to work off
            cache_s = min(cost_s / _TARGET_CPU_SHARE, _MAX_CACHE_S)
            self._expires_s = monotonic() + max(_MIN_CACHE_S, cache_s, cost_s / _MAX_CPU_SHARE)
        return self._view

    def _ask(self) -> dict[str, object]:
        """Ask the voters. Without a quorum, report the roles that a quorum last confirmed."""
        error: PolityError | None = None
        electorate: dict[str, object] | None = None
        try:
            with self._client.session(limit_s=_SERF_S) as session:
                self._node = session.node
                try:
                    electorate = summary(voter_list(session, deadline=Deadline(_VOTERS_S)))
                except TwoPolities as failure:  # this node's own polity may still report its roles
                    error = failure
                self._read_roles(session, has_quorum=bool(electorate and electorate["has_quorum"]))
        except PolityError as failure:
            error = error or failure
        return {
            "node": self._node,
            "outcome": "told" if error is None else "no_quorum" if isinstance(error, NoQuorum) else "error",
            "error": "" if error is None else str(error),
            "hint": "" if error is None else error.hint,
            "is_unfounded": isinstance(error, NotFounded),
            "asked": utc(int(time())),
            "confirmed": None if self._confirmed_at is None else utc(self._confirmed_at),
            "electorate": electorate,
            "addresses": self._addresses,
            "roles": self._roles,
            "changes": [change.data() for change in self._changes.newest()],
            "slots": [{"role": role, **run.data()} for role, run in self._changes.slots()],
        }

    def _read_roles(self, session: Session, *, has_quorum: bool) -> None:
        """Ask a quorum who holds what. Raises NoQuorum.

        If no quorum has answered since this process started, fall back on the tenures in this node's ledger.
        """
        polity = session.electorate(deadline=Deadline(_ROLES_S)).polity
        if polity != self._polity:  # the terms of different polities are unrelated
            self._polity, self._confirmed_at = polity, None
            self._roles, self._changes, self._idle = [], RecentChanges(is_once=self._is_once), IdleRoles()
        long_timeout_s = _ONCE_ROLES_S if self._is_once else _MANY_ROLES_S
        try:
            tenures = session.holders(deadline=Deadline(long_timeout_s if has_quorum else _ROLES_S))
        except NoQuorum:
            if self._confirmed_at is None:
                self._update_roles(session, own_voter.tenures(session))
            raise
        self._confirmed_at = int(time())
        self._update_roles(session, tenures)

    def _update_roles(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        tenures = {role: tenure for role, tenure in tenures.items() if not tenure.is_unused}
        self._changes.update(session, tenures, may_ask=self._confirmed_at is not None)
        members = {node.name: node for node in session.last_members}
        named = {tenure.holder for tenure in tenures.values()} | {
            voter.node for voter in session.electorate().voters
        }
        self._addresses = {
            name: node.address.rpartition(":")[0]
            for name, node in members.items()
            if name in named and node.address
        }
        idle: Mapping[str, str] = {}
        waiting: Mapping[str, list[str]] = {}
        if self._confirmed_at is not None:
            waiting = waiting_by_role(session, tenures, Deadline(_QUEUES_S))
            idle = self._idle.find(session, tenures, _ONCE_IDLE_S if self._is_once else _IDLE_S)
        self._roles = []
        for role, tenure in tenures.items():
            change, member = self._changes.latest(role), members.get(tenure.holder or "")
            is_gone = not tenure.is_vacant and (member is None or member.status not in ("alive", "leaving"))
            is_stuck = self._confirmed_at is not None and (is_gone or role in idle)
            self._roles.append(
                {
                    "role": role,
                    "holder": tenure.holder,
                    "term": tenure.term,
                    "holder_status": None if member is None else member.status,
                    "since": None if change is None else utc(change.at),
                    "reason": "" if change is None else change.reason,
                    "waiting": waiting.get(role),
                    "idle": idle.get(role),
                    "recall": recall_words(role, tenure) if is_stuck else None,
                }
            )
