"""Asks a quorum who holds which role, and puts each change into the outbox.

    announcement ── wake-up ──► poller asks a quorum ── change ──► outbox ── delivery worker ──► sink

Events may be lost, repeated, old or forged. So an event only triggers a query, and only a quorum's answer is
reported. The poller also queries at regular intervals, so a lost event only causes a delay. If a role has
advanced by several terms since the last answer, the poller reads the missing terms from the voters' history.

A field called `polity` holds the cluster ID.
"""

import logging
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from typing import NamedTuple

from polity_cli.core.client.addresses import Contact
from polity_cli.core.client.client import Client
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.drain_marks import is_reserved
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import Announce
from polity_cli.core.consensus.names import as_seen, composed
from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.core.wire import codec
from polity_cli.errors import BadConfiguration, NoQuorum, NotFounded, PolityError
from polity_cli.roles.watch.all_roles import AllRoles
from polity_cli.roles.watch.outbox import Outbox
from polity_cli.serf.types import Event, UserEvent
from polity_cli.system.clock import Deadline, backoff_s, monotonic, time
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

type LastTerm = Callable[[str, str], int | None]
type Ask = Callable[[frozenset[str] | None, LastTerm], Iterable[Reading]]

_MAX_NAMES = 1000
_FIRST_RETRY_S = 1.0
"""The first retry delay. A Serf agent or a voter that restarts is back by then."""
_HISTORY_TIMEOUT_S = 60.0
"""The timeout for reading missed terms.

The history comes in pages of a dozen tenures, and each page takes a round of gossip.
"""


class Reading(NamedTuple):
    """A tenure that a quorum reported. The role "" means that the cluster has no roles.

    `is_past` marks a tenure that had already ended. `contact` has the holder's address and tags, if Serf
    knows them.
    """

    polity: str
    role: str
    term: int
    holder: str | None
    is_past: bool = False
    contact: Contact | None = None


class WakeUp:
    """Tells the poller when to query the voters.

    It waits for the `follower`, and for the events that other threads pass to it, which never have to wait
    for the poller. The agent's own watcher needs no follower, because the agent has all events.
    """

    def __init__(self, follower: Follower | None = None, stop: Stop | None = None) -> None:
        self._follower = follower
        self._stop = stop or Stop()
        self._lock = threading.Lock()
        self._terms: dict[str, int] = {}
        """The announced term of each role. As in the follower's reports, the role "" stands for all roles."""
        self._woken = Stop(self._stop)

    def wake(self, role: str, term: int) -> None:
        """Make the poller ask about a role, for which an event has announced this term."""
        with self._lock:
            self._terms[role] = max(term, self._terms.get(role, 0))
            if len(self._terms) > _MAX_NAMES:
                # Anyone can announce invented roles, and they must not fill the memory.
                self._terms = {"": 0}
            self._woken.set()

    def wake_for_all(self) -> None:
        """Make the poller ask about all roles, as after lost events. Also makes it notice a stop request."""
        self.wake("", 0)

    def wake_for_event(self, event: Event | None, namespace: str) -> None:
        """Make the poller ask about the role that an event announces; ignore other events."""
        if isinstance(event, UserEvent) and event.name == namespace:
            with suppress(codec.Garbled):
                message = codec.decode_message(event.payload)
                if isinstance(message, Announce) and message.role:
                    self.wake(message.role, message.tenure.term)

    def wait(self, timeout_s: float, is_new: Callable[[str, int], bool]) -> frozenset[str] | None:
        """Wait until some roles may have new terms, and return those roles.

        Returns None, which means all roles, after the timeout, a stop request or a wake-up for all roles.
        """
        deadline = monotonic() + timeout_s
        while True:
            terms = self._next_terms(max(0.0, deadline - monotonic()))
            if "" in terms or self._stop.is_set() or monotonic() >= deadline:
                # Even if some roles have changed: a flood of events must not delay the poll of all others.
                return None
            # Call `is_new` outside the lock: it may wait for the disk, which would block the voter's thread
            # in `wake`.
            if roles := frozenset(role for role, term in terms.items() if is_new(role, term)):
                return roles

    def _next_terms(self, timeout_s: float) -> dict[str, int]:
        followed = {}
        if self._follower is None:
            self._woken.wait(timeout_s)
        else:
            followed = self._follower.wait(timeout_s, is_urgent=True, stop=self._woken)
        with self._lock:
            terms, self._terms = self._terms, {}
            self._woken = Stop(self._stop)
        return terms | {role: max(term, terms.get(role, 0)) for role, term in followed.items()}


class Poller:
    """Asks a quorum after each wake-up, and every `every_s` seconds; sooner after a failure.

    `roles` are the roles to watch; empty means all. `ask` takes the roles to ask about (None for all known
    roles) and a function that returns a role's last reported term. For each role, `ask` returns the readings
    of the later terms, oldest first. If no term was reported yet, `ask` returns only the newest reading.
    """

    def __init__(
        self,
        outbox: Outbox,
        wake_up: WakeUp,
        *,
        node: str,
        roles: Collection[str],
        every_s: float,
        ask: Ask,
        stop: Stop,
        log: logging.Logger = logger,
    ) -> None:
        self._log = log
        self._outbox = outbox
        self._wake_up = wake_up
        self._node = node
        self._roles = frozenset(map(composed, roles))
        self._every_s = every_s
        self._ask = ask
        self._stop_requested = stop
        self._failures = 0
        self._last_error = ""
        self._dropped = 0
        self._never_held: set[str] = set()

    def run(self) -> None:
        """Poll until `stop` is set; log errors and retry."""
        roles: frozenset[str] | None = None
        due_s = monotonic()
        while not self._stop_requested.is_set():
            succeeded = self.poll(roles)
            if succeeded and roles is None:
                due_s = monotonic() + self._every_s
            left_s = due_s - monotonic()
            if not succeeded:
                left_s = backoff_s(self._failures, _FIRST_RETRY_S, self._every_s)
            # A flood of events must not cause a flood of queries.
            pause_s = min(GOSSIP_TICK_S, max(0.0, left_s))
            if self._stop_requested.wait(pause_s):
                return
            roles = self._wake_up.wait(max(0.0, left_s - pause_s), self._is_new)
            if not succeeded:
                roles = None  # ask about all roles, because the wake-ups for the failed poll are lost

    def poll(self, roles: frozenset[str] | None = None) -> bool:
        """Ask once, about some roles or all, and save the changes; return False after an error."""
        try:
            for reading in self._ask(roles or self._roles or None, self._outbox.last_term):
                self._set_cluster_id(reading.polity)
                self._save(reading)
            if roles is None:
                self._outbox.mark_complete(self._roles)
        except PolityError as error:
            if not self._stop_requested.is_set():
                self._log_failure(error)
            return False
        if self._last_error == BadConfiguration.__name__:
            self._log.info("changes are saved again")
        elif self._last_error not in ("", NotFounded.__name__):
            self._log.info("the cluster answers again")
        self._failures, self._last_error = 0, ""
        return True

    def _set_cluster_id(self, cluster_id: str) -> None:
        before = self._outbox.polity
        self._outbox.set_polity(cluster_id)
        if before not in ("", cluster_id):
            self._log.warning(
                "the cluster ID is now %s instead of %s, so all roles are reported again", cluster_id, before
            )

    def _save(self, reading: Reading) -> None:
        if not reading.term:  # a candidate failed to win the role, or its name is mistyped
            if self._roles and reading.role not in self._never_held:
                self._never_held.add(reading.role)
                self._log.warning(
                    "no node has held %s yet; `polity roles` lists the existing roles", reading.role
                )
            return
        seen = datetime.fromtimestamp(time(), UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        self._outbox.add(
            reading.polity,
            reading.role,
            reading.term,
            reading.holder,
            seen=seen,
            node=self._node,
            is_past=reading.is_past,
            contact=reading.contact,
        )
        if self._outbox.dropped != self._dropped:
            self._dropped = self._outbox.dropped
            self._log.warning("too many changes are pending: dropped %d superseded changes", self._dropped)

    def _is_new(self, role: str, term: int) -> bool:
        is_named = bool({composed(role), as_seen(role)} & (self._roles or set()))
        is_watched = is_named or not (self._roles or is_reserved(role))
        return is_watched and term > (self._outbox.last_term(self._outbox.polity, role) or 0)

    def _log_failure(self, error: PolityError) -> None:
        kind = type(error).__name__
        is_other_error = kind != self._last_error
        self._last_error = kind
        self._failures += 1
        times = "" if is_other_error else f" ({self._failures} failures in a row)"
        # Omit the hint of NoQuorum: it says to try again, and the poller retries anyway.
        hint = f". {error.hint}" if error.hint and is_other_error and not isinstance(error, NoQuorum) else ""
        extra = occurrence(1 if is_other_error else self._failures)
        if isinstance(error, BadConfiguration):
            self._log.error("cannot report changes%s: %s%s", times, error, hint, extra=extra)
        else:
            self._log.warning("cannot determine the role holders%s: %s%s", times, error, hint, extra=extra)


def ask_quorum(
    client: Client,
    stop: Stop,
    roles: frozenset[str] | None,
    last_term: LastTerm,
    all_roles: AllRoles | None = None,
) -> Iterator[Reading]:
    """Ask a quorum who holds these roles (None: all known roles); see `Poller`. Raises PolityError.

    A watcher passes the same `all_roles` each time, and may then not get the roles that have not changed.
    """
    all_roles = all_roles or AllRoles()
    with client.session(stop, options=SessionOptions(keeps_to_own_cluster=True)) as session:
        yield from _read_roles(session, all_roles, roles, last_term)
    if roles is None:
        all_roles.mark_saved()  # the caller has saved each reading before it asked for the next


def _read_roles(
    session: Session, all_roles: AllRoles, roles: frozenset[str] | None, last_term: LastTerm
) -> Iterator[Reading]:
    known_contacts = cache(session.contacts)  # most polls find no change, and do not need the contacts
    voter_list = session.voter_list(deadline=Deadline(DEFAULT_TIMEOUT_S))
    cluster_id = voter_list.polity.hex()
    if roles is None:
        listed = all_roles.read(session, voter_list.polity)
        tenures = {role: tenure for role, tenure in listed.items() if not is_reserved(role)}
    else:
        tenures = session.holders(roles, deadline=Deadline(DEFAULT_TIMEOUT_S))
    if not tenures:
        yield Reading(cluster_id, "", 0, None)
    for role, tenure in tenures.items():
        last = last_term(cluster_id, role)
        if tenure.is_initial and last is None:
            yield Reading(cluster_id, role, 0, None)
            continue
        if tenure.is_forgotten and not (last or 0) % 2:
            continue  # an even term is a vacancy: the role was already vacant before it was forgotten
        if last is not None and last < tenure.term - 1:
            for entry in _history_after(session, role, last, tenure.term):
                if entry.term < tenure.term:
                    contact = known_contacts().get(entry.holder) if entry.holder else None
                    yield Reading(cluster_id, role, entry.term, entry.holder, is_past=True, contact=contact)
        contact = known_contacts().get(tenure.holder) if tenure.holder and tenure.term != last else None
        yield Reading(cluster_id, role, tenure.term, tenure.holder, contact=contact)


def _history_after(session: Session, role: str, last: int, current: int) -> list[HistoryEntry]:
    """Return the tenures after the term `last`, oldest first, as far as the voters remember them."""
    limit = current - last
    while True:
        # The history starts with the newest tenure, whose term may be above `current` by now.
        history = session.tenures(role, limit=limit, deadline=Deadline(_HISTORY_TIMEOUT_S))
        if not history or history[0].term - last <= limit:
            return [entry for entry in reversed(history) if entry.term > last]
        limit = 2 * (history[0].term - last)
