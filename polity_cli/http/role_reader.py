"""Reads from a quorum who holds the roles that HTTP clients ask for, and caches the results.

A role is read on demand, and about once a second at most, however many clients ask. An agent without clients
sends the voters no queries.
"""

import threading
from collections.abc import Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from math import inf
from time import monotonic

from polity_cli.client.connect import open_session
from polity_cli.client.local import current_form, only_look_alike
from polity_cli.client.session import Session
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.names import forms_of
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import BadInput, LedgerError, NoQuorum
from polity_cli.http.held_roles import HeldRolesFile
from polity_cli.http.holding import Reading, updated
from polity_cli.system.clock import Deadline, boottime_s, utc
from polity_cli.system.log import logger, occurrence
from polity_cli.system.threads import shared_future

_TIMEOUT_S = 1.5
"""A slower answer is of little use to a load balancer."""
_PROBE_S = 0.5
"""The time limit for one role after a listing has failed. Short, because clients have already waited."""
_PAUSE_S = 0.05
"""The pause between reads, which gathers the requests for many roles into few batches."""
_SESSION_S = 10.0
"""The lifetime of a session, whose view of this node and the electorate goes stale."""
_NO_LIST_S = 600.0
"""How long to read roles one by one after a quorum has ignored a listing, as older versions do."""
_DATES_S = 0.5
"""If a read takes longer than this, the start dates of new tenures are left to the next read."""
_MAX_READINGS = 1000
"""Bounds the cache, because any client can ask for made-up roles."""


class _Batch:
    """Roles that are read together."""

    def __init__(self) -> None:
        self.roles: set[str] = set()
        self.done: Future[None] = shared_future()


class RoleReader:
    """Call `run` in a dedicated thread, and the other methods from any thread.

    Role names are in composed Unicode form. Times are those of `boottime_s`.

    Attributes:
        readings: The latest reading of each role.
        dates: For each role a term, and when that term started, if known.
        read_s: When the last successful read started.
        problem: Why the last read failed; empty if it succeeded.
        failed_s: When the last read failed; minus infinity if it succeeded.
    """

    def __init__(self, settings: Settings) -> None:
        self.readings: dict[str, Reading] = {}
        self.dates: dict[str, tuple[int, str | None]] = {}
        self.read_s = self.failed_s = -inf
        self.problem = ""
        self._settings = settings
        self._failures = 0
        self._no_list_until_s = 0.0
        self._held_roles: HeldRolesFile | None = None
        self._changed = threading.Condition()
        self._current = _Batch()
        self._next = _Batch()
        self._is_stopped = False

    def request(self, roles: Iterable[str], *, fresh: bool = False) -> Future[None]:
        """Schedule a read of `roles`. The future completes when the read is over, even if it has failed.

        Unless `fresh` is set, a read that is already in progress will do.
        """
        wanted = set(roles)
        with self._changed:
            if not fresh and wanted <= self._current.roles:
                return self._current.done
            self._next.roles |= wanted
            self._changed.notify()
            return self._next.done

    def stop(self) -> None:
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    def run(self) -> None:
        """Read until `stop` is called."""
        while (batch := self._next_batch(None)) is not None:
            try:
                with open_session(
                    self._settings, _TIMEOUT_S, should_stop=lambda: self._is_stopped
                ) as session:
                    session.keep_to_own_polity()
                    if self._held_roles is None:
                        path = file_of(self._settings.state_dir, session.namespace, session.node, "http")
                        self._held_roles = HeldRolesFile(path, session.node)
                        self.readings = self._held_roles.load()
                    session_end = Deadline(_SESSION_S)
                    while batch is not None:
                        self._read(session, batch)
                        self._finish(batch)
                        batch = self._next_batch(session_end.left_s())
                    session.save_serials()
            except Exception as error:  # noqa: BLE001 - the waiting clients need an answer whatever has failed
                self._record_failure(error)
                if batch is not None:
                    self._finish(batch)

    def _next_batch(self, timeout_s: float | None) -> _Batch | None:
        """Wait for the next batch. Return None after the time-out, or after `stop`."""
        with self._changed:
            self._changed.wait_for(lambda: self._is_stopped or self._next.roles, timeout_s)
            if self._is_stopped or not self._next.roles:
                return None
            self._current, self._next = self._next, _Batch()
            return self._current

    def _finish(self, batch: _Batch) -> None:
        with self._changed:
            self._current = _Batch()
        batch.done.set_result(None)
        with self._changed:
            self._changed.wait_for(lambda: self._is_stopped, _PAUSE_S)

    def _read(self, session: Session, batch: _Batch) -> None:
        self._read_tenures(session, batch.roles)
        if self._failures:
            logger.info("roles can be read for HTTP clients again")
        self._failures, self.problem, self.failed_s = 0, "", -inf
        while len(self.readings) > _MAX_READINGS:
            oldest = min(self.readings, key=lambda role: self.readings[role].started_s)
            del self.readings[oldest]
            self.dates.pop(oldest, None)
        if self._held_roles is not None:
            self._held_roles.save(self.readings)
        self._read_dates(session, batch.roles & self.readings.keys())

    def _read_tenures(self, session: Session, wanted: set[str]) -> None:
        # Roles that could not be read last time come last, so that they do not delay the others.
        roles = sorted(wanted, key=self._age_s)
        while roles:
            started_s = boottime_s()
            tenures = self._query_tenures(session, roles)
            ended_s = boottime_s()
            for role, tenure in tenures.items():
                self.readings[role] = updated(self.readings.get(role), tenure, started_s, ended_s)
            roles = roles[len(tenures) :]
            self.read_s = started_s

    def _query_tenures(self, session: Session, roles: list[str]) -> dict[str, Tenure]:
        """Return the tenures of all `roles`, of the first role, or of none. Raises a query's errors."""
        if monotonic() < self._no_list_until_s or not session.is_listing_quicker(len(roles)):
            return {roles[0]: _read_tenure(session, roles[0], Deadline(_TIMEOUT_S))}
        try:
            listed = session.holders(deadline=Deadline(_TIMEOUT_S))
        except NoQuorum:
            _read_tenure(session, roles[0], Deadline(_PROBE_S))  # raises if there really is no quorum
            self._no_list_until_s = monotonic() + _NO_LIST_S
            return {}  # the caller reads again, with a new start time
        return {role: _find_in_list(role, listed) for role in roles}

    def _read_dates(self, session: Session, roles: set[str]) -> None:
        """Read the missing start dates of these roles' tenures, as far as time allows."""
        for role in roles:
            tenure = self.readings[role].tenure
            is_dated = self.dates.get(role, (0, None))[0] == tenure.term
            if not is_dated and boottime_s() < self.read_s + _DATES_S:
                with suppress(NoQuorum, LedgerError):  # a missing date must not fail the read
                    self.dates[role] = tenure.term, _read_date(session, role, tenure)

    def _age_s(self, role: str) -> float:
        return boottime_s() - self.readings[role].started_s if role in self.readings else inf

    def _record_failure(self, error: Exception) -> None:
        # The full text of NoQuorum may name a role that a different client has asked for.
        self.problem = error.lack if isinstance(error, NoQuorum) else str(error)
        self.failed_s = boottime_s()
        self._failures += 1
        logger.warning(
            "cannot read roles for HTTP clients: %s", self.problem, extra=occurrence(self._failures)
        )


def _read_tenure(session: Session, role: str, deadline: Deadline) -> Tenure:
    """Return the tenure of a role as a quorum reports it. Raises a query's errors."""
    try:
        (tenure,) = session.holders([role], deadline=deadline).values()
        return tenure
    except BadInput:  # no node has held a role of this name, and no node ever can
        return VACANT


def _find_in_list(role: str, listed: Mapping[str, Tenure]) -> Tenure:
    """Return the tenure of a role, which the list may have under another Unicode form of its name."""
    forms = {} if role.isascii() else {form: listed[form] for form in forms_of(role, listed)}
    tenure = listed.get(current_form(forms) or role, VACANT)
    if tenure.is_unused:
        with suppress(BadInput):  # the name is ambiguous: several roles look alike
            return listed.get(only_look_alike(role, listed, listed.__getitem__) or role, VACANT)
    return tenure


def _read_date(session: Session, role: str, tenure: Tenure) -> str | None:
    """Return when a tenure started, by the voters' clocks."""
    # If the ledger has the tenure under this form of the name, so do the voters, which saves a query.
    is_named = session.ledger is not None and session.ledger.register(role).tenure == tenure
    current = tenure if is_named else None
    entries = (
        session.tenures(role, current=current, limit=1, deadline=Deadline(_TIMEOUT_S)) if tenure.term else []
    )
    return next((utc(entry.at) for entry in entries if entry.term == tenure.term), None)
