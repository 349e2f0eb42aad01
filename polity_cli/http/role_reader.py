"""Reads from a quorum who holds the roles that HTTP clients ask for, and remembers it for the next ones.

A role is read when somebody asks for it, and at most once a second however many do. So checks cost the voters
nothing more than that, and an agent that nobody asks costs nothing at all.
"""

import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from time import monotonic

from polity_cli.client.connect import open_session
from polity_cli.client.local import current_form, only_look_alike
from polity_cli.client.session import Session
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.names import forms_of
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import BadInput, LedgerError, NoQuorum
from polity_cli.http.future import Future
from polity_cli.http.holding import Known, updated
from polity_cli.http.memory import Memory
from polity_cli.system.clock import Deadline, boottime_s, utc
from polity_cli.system.log import logger, should_log

_TIMEOUT_S = 1.5
"""An answer that takes longer is hardly worth anything to a load balancer."""
_PROBE_S = 0.5
"""For one role after a list has failed. Short, because clients have waited for the list already."""
_PAUSE_S = 0.05
"""Between readings, so that clients who ask for many names cause few."""
_SESSION_S = 10.0
"""What a session knows of its node and the electorate may be out of date later."""
_NO_LIST_S = 600.0
"""If a quorum makes no list, as voters of earlier versions do not, roles are read one by one for so long."""
_DATES_S = 0.5
"""If a reading takes longer than this, the dates of new tenures wait for the next one."""
_MAX_KNOWN = 1000
"""Anybody can ask for invented roles, and they must not fill the memory."""


class _Batch:
    """Roles that are read together."""

    def __init__(self) -> None:
        self.roles: set[str] = set()
        self.done: Future[None] = Future()


class RoleReader:
    """Call `run` in a thread of its own; the rest is for any thread. Roles have their composed names.

    `known` has what was read so far, and `dates` since when: the term and a time, if that is known. The last
    successful reading began at `read_s`. If the last one failed, `problem` says why, and it ended at
    `failed_s`.
    """

    def __init__(self, settings: Settings) -> None:
        self.known: dict[str, Known] = {}
        self.dates: dict[str, tuple[int, str | None]] = {}
        self.read_s = self.failed_s = float("-inf")
        self.problem = ""
        self._settings = settings
        self._failures = 0
        self._no_list_until_s = 0.0
        self._memory: Memory | None = None
        self._changed = threading.Condition()
        self._current = _Batch()
        self._next = _Batch()
        self._is_stopped = False

    def want(self, roles: Iterable[str], *, anew: bool = False) -> Future[None]:
        """Have roles read, and return a future that ends with the reading, even if that fails.

        Unless they must be read `anew`, a reading that has begun already is good enough.
        """
        wanted = set(roles)
        with self._changed:
            if not anew and wanted <= self._current.roles:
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
        while (batch := self._take(None)) is not None:
            try:
                with open_session(
                    self._settings, _TIMEOUT_S, should_stop=lambda: self._is_stopped
                ) as session:
                    session.keep_to_own_polity()
                    if self._memory is None:
                        path = file_of(self._settings.state_dir, session.namespace, session.node, "http")
                        self._memory = Memory(path, session.node)
                        self.known = self._memory.load()
                    expires_s = monotonic() + _SESSION_S
                    while batch is not None:
                        self._read(session, batch)
                        self._end(batch)
                        batch = self._take(max(0.0, expires_s - monotonic()))
                    session.save_serials()
            except Exception as error:  # noqa: BLE001 - nothing else would report it, and clients wait
                self._fail(error)
                if batch is not None:
                    self._end(batch)

    def _take(self, timeout_s: float | None) -> _Batch | None:
        """Wait for the next batch; return None after the time-out, or if this has to stop."""
        with self._changed:
            self._changed.wait_for(lambda: self._is_stopped or self._next.roles, timeout_s)
            if self._is_stopped or not self._next.roles:
                return None
            self._current, self._next = self._next, _Batch()
            return self._current

    def _end(self, batch: _Batch) -> None:
        with self._changed:
            self._current = _Batch()
        batch.done.set_result(None)
        with self._changed:
            self._changed.wait_for(lambda: self._is_stopped, _PAUSE_S)

    def _read(self, session: Session, batch: _Batch) -> None:
        self._read_tenures(session, batch.roles)
        if self._failures:
            logger.warning("the voters answer again, and HTTP with them")
        self._failures, self.problem, self.failed_s = 0, "", float("-inf")
        while len(self.known) > _MAX_KNOWN:
            oldest = min(self.known, key=lambda role: self.known[role].begun_s)
            del self.known[oldest]
            self.dates.pop(oldest, None)
        if self._memory is not None:
            self._memory.save(self.known)
        self._read_dates(session, batch.roles & self.known.keys(), self.read_s + _DATES_S)

    def _read_tenures(self, session: Session, wanted: set[str]) -> None:
        # Roles that could not be read last time come last, so that they do not delay the others.
        roles = sorted(wanted, key=self._age_s)
        while roles:
            begun_s = boottime_s()
            tenures = self._some_tenures(session, roles)
            ended_s = boottime_s()
            for role, tenure in tenures.items():
                self.known[role] = updated(self.known.get(role), tenure, begun_s, ended_s)
            roles = roles[len(tenures) :]
            self.read_s = begun_s

    def _some_tenures(self, session: Session, roles: list[str]) -> dict[str, Tenure]:
        """Return the tenures of all these roles, of the first, or of none. Raises the errors of a query."""
        if monotonic() < self._no_list_until_s or not session.is_listing_quicker(len(roles)):
            return {roles[0]: _tenure(session, roles[0])}
        try:
            listed = session.holders(deadline=Deadline(_TIMEOUT_S))
        except NoQuorum:
            _tenure(session, roles[0], _PROBE_S)  # raises if there really is no quorum
            self._no_list_until_s = monotonic() + _NO_LIST_S
            return {}  # the next reading counts from its own beginning
        return {role: _find(role, listed) for role in roles}

    def _read_dates(self, session: Session, roles: set[str], until_s: float) -> None:
        """Read since when the tenures of these roles last, unless it is known or later than `until_s`."""
        for role in roles:
            tenure = self.known[role].tenure
            is_dated = self.dates.get(role, (0, None))[0] == tenure.term
            if not is_dated and boottime_s() < until_s:
                with suppress(NoQuorum, LedgerError):  # a missing date must not fail the reading
                    self.dates[role] = tenure.term, _date(session, role, tenure)

    def _age_s(self, role: str) -> float:
        return boottime_s() - self.known[role].begun_s if role in self.known else float("inf")

    def _fail(self, error: Exception) -> None:
        # The error may name a role that another client has asked for.
        self.problem = error.lack if isinstance(error, NoQuorum) else str(error)
        self.failed_s = boottime_s()
        self._failures += 1
        if should_log(self._failures):
            logger.warning(f"HTTP clients cannot be told who holds a role: {self.problem}")


def _tenure(session: Session, role: str, timeout_s: float = _TIMEOUT_S) -> Tenure:
    """Return the tenure of a role as a quorum knows it. Raises the errors of a query."""
    try:
        (tenure,) = session.holders([role], deadline=Deadline(timeout_s)).values()
        return tenure
    except BadInput:  # no node has held a role of that name, nor can any
        return VACANT


def _find(role: str, listed: Mapping[str, Tenure]) -> Tenure:
    """Return the tenure of a role that may be listed under another form of its name (`role_names.py`)."""
    forms = {} if role.isascii() else {form: listed[form] for form in forms_of(role, listed)}
    tenure = listed.get(current_form(forms) or role, VACANT)
    if tenure.is_unused:
        with suppress(BadInput):  # several roles look like it
            return listed.get(only_look_alike(role, listed, listed.__getitem__) or role, VACANT)
    return tenure


def _date(session: Session, role: str, tenure: Tenure) -> str | None:
    """Return since when a tenure lasts, by the voters' clocks."""
    # The voters know the role by this name if the ledger has the tenure under it. That saves a query.
    is_named = session.ledger is not None and session.ledger.register(role).tenure == tenure
    current = tenure if is_named else None
    entries = (
        session.tenures(role, current=current, limit=1, deadline=Deadline(_TIMEOUT_S)) if tenure.term else []
    )
    return next((utc(entry.at) for entry in entries if entry.term == tenure.term), None)
