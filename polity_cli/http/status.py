"""The state of the cluster as this node sees it: for the page, `GET /status` and the metrics.

The voters are asked only when a client asks. One answer serves all clients for some seconds, so it does not
matter how many browsers show the page.
"""

import json
import threading
from collections.abc import Mapping
from time import monotonic, thread_time, time
from typing import NamedTuple

from polity_cli.client.connect import open_session
from polity_cli.client.local import known_roles, tenure_in
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum, PolityError, TwoPolities
from polity_cli.http.changes import Changes
from polity_cli.membership.advice import summary
from polity_cli.membership.voters import voter_list
from polity_cli.system.clock import Deadline, utc

_FRESH_S = 2.0
_STALE_S = 14.0
"""Less than the 15 s after which Prometheus often asks again."""
_SHARE = 0.001
"""The share of a core to aim at. If a look takes 10 ms, it is good for 10 s."""
_LARGEST_SHARE = 0.01
"""Goes before `_STALE_S`, which matters with thousands of roles."""
_AT_ONCE = 50
_SERF_S = 5.0
_ROLES_S = 3.0
_MANY_ROLES_S = 7.0
"""For the list of roles if a quorum is known to answer. Hooks are slow, but Prometheus waits only 10 s."""
_ONCE_ROLES_S = 30.0
_VOTERS_S = 2.0


class View(NamedTuple):
    """What `GET /status` answers (docs/json.md), as an object and as JSON."""

    data: dict[str, object]
    body: bytes


class Status:
    """Looks at the cluster. Thread-safe; `look` waits for the voters. For `is_once` see `Changes`."""

    def __init__(self, settings: Settings, *, is_once: bool = False) -> None:
        self._is_once = is_once
        self._settings = settings
        self._lock = threading.Lock()
        self._view = View({}, b"")
        self._look_at_s = self._took_s = 0.0
        self._node: str | None = None
        self._polity: bytes | None = None
        self._changes = Changes()
        self._roles: list[dict[str, object]] = []
        self._confirmed_at: int | None = None

    def look(self) -> View:
        """Return the state of the cluster as it was some seconds ago or later."""
        with self._lock:
            if monotonic() >= self._look_at_s:
                begun_s = thread_time()
                self._view = View({}, b"")  # the old one goes first, as they are large with many roles
                data = self._ask()
                self._view = View(data, _as_json(data, self._roles))
                before_s, self._took_s = self._took_s, thread_time() - begun_s
                usual_s = min(before_s, self._took_s)  # a single look may have much to catch up on
                pause_s = max(_FRESH_S, min(usual_s / _SHARE, _STALE_S), usual_s / _LARGEST_SHARE)
                self._look_at_s = monotonic() + pause_s
            return self._view

    def _ask(self) -> dict[str, object]:
        """Ask the voters. Without a quorum, the roles stay as it confirmed them last."""
        error: PolityError | None = None
        electorate: dict[str, object] | None = None
        try:
            with open_session(self._settings, _SERF_S) as session:
                self._node = session.node
                limit_s = _ROLES_S
                try:
                    electorate = summary(voter_list(session, deadline=Deadline(_VOTERS_S)))
                    if electorate["has_quorum"]:
                        limit_s = _ONCE_ROLES_S if self._is_once else _MANY_ROLES_S
                except TwoPolities as failure:  # this node's own polity may still tell its roles
                    error = failure
                self._read_roles(session, limit_s)
        except PolityError as failure:
            error = error or failure
        return {
            "node": self._node,
            "outcome": "told" if error is None else "no_quorum" if isinstance(error, NoQuorum) else "error",
            "error": "" if error is None else str(error),
            "hint": "" if error is None else error.hint,
            "asked": utc(int(time())),
            "confirmed": None if self._confirmed_at is None else utc(self._confirmed_at),
            "electorate": electorate,
            "roles": self._roles,
            "changes": [change.data() for change in self._changes.newest()],
            "slots": [{"role": role, **run.data()} for role, run in self._changes.slots()],
        }

    def _read_roles(self, session: Session, timeout_s: float) -> None:
        """Ask a quorum who holds what. Raises NoQuorum.

        If no quorum has answered since this process began, take what this node's ledger remembers.
        """
        polity = session.electorate(deadline=Deadline(_ROLES_S)).polity
        if polity != self._polity:  # its terms have nothing to do with those of another one
            self._polity, self._confirmed_at = polity, None
            self._roles, self._changes = [], Changes(is_once=self._is_once)
        try:
            tenures = session.holders(deadline=Deadline(timeout_s))
        except NoQuorum:
            if self._confirmed_at is None and session.ledger is not None:
                ledger = session.ledger
                self._take(session, {role: tenure_in(ledger, role) for role in known_roles(ledger)})
            raise
        self._confirmed_at = int(time())
        self._take(session, tenures)

    def _take(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        tenures = {role: tenure for role, tenure in tenures.items() if not tenure.is_unused}
        changed = self._changes.update(session, tenures, may_ask=self._confirmed_at is not None)
        status = {node.name: node.status for node in session.last_members}
        before = {row["role"]: row for row in self._roles if row["role"] not in changed}
        self._roles = []
        for role, tenure in tenures.items():
            row, holder_status = before.get(role), status.get(tenure.holder or "")
            if row is None or row["holder_status"] != holder_status:
                change = self._changes.of(role)
                row = {
                    "role": role,
                    "holder": tenure.holder,
                    "term": tenure.term,
                    "holder_status": holder_status,
                    "since": None if change is None else utc(change.at),
                    "reason": "" if change is None else change.reason,
                }
            self._roles.append(row)


def _as_json(data: dict[str, object], roles: list[dict[str, object]]) -> bytes:
    """Encode a few roles at a time, because the encoder takes ten times the memory of its result."""
    encode = json.JSONEncoder(separators=(",", ":")).encode
    rows = ",".join(encode(roles[at : at + _AT_ONCE])[1:-1] for at in range(0, len(roles), _AT_ONCE))
    return encode(data | {"roles": []}).replace('"roles":[]', f'"roles":[{rows}]').encode()
