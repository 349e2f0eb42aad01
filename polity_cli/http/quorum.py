"""The queries by which an agent asks a quorum about roles for HTTP clients. None of them touches the disk."""

from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import wait
from contextlib import ExitStack, contextmanager, suppress
from math import inf

from polity_cli.client import queries
from polity_cli.client.connect import is_agent_up, open_holder_session
from polity_cli.client.resolver import Resolver
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import BadInput, NoQuorum
from polity_cli.http.ledger_view import LedgerView
from polity_cli.system.clock import Deadline, boottime_s, utc
from polity_cli.system.log import logger, occurrence

TIMEOUT_S = 1.5
"""A slower answer is of little use to a load balancer."""
SESSION_S = 10.0
"""The lifetime of a session, whose view of this node and the electorate goes stale."""
_SERF_FALLBACK_S = 0.25
"""The time limit for calls to Serf while the agent's direct connections can do without it."""
_RELOAD_S = 0.1
"""How long a new session waits for the ledger. After that it starts from the earlier view."""
_LIST_S = 1.0
_NO_LIST_S = 10.0, 600.0
"""How long to do without lists after the first list that failed, and at most. Older versions ignore lists."""
_ROLES_PER_QUERY = 10
"""Listing this many roles takes about as long as a query on a quick network, or one query by Serf."""
_LISTED_ROLE_S = 0.0001
"""About what each role adds to a list on direct connections."""
_MAX_LISTED_BY_SERF = 30
"""Each query by Serf lists about ten roles, so a longer list would come too late."""


class RoleList:
    """The tenures of all roles, except the `unsettled` roles, which need a query each."""

    def __init__(self, tenures: Mapping[str, Tenure], unsettled: Collection[str]) -> None:
        self._tenures = tenures
        self._unsettled = set(unsettled)
        beyond_ascii = [name for name in (*tenures, *unsettled) if not name.isascii()]
        self._resolver = Resolver(lambda: beyond_ascii, self._tenure_of)

    def find(self, role: str) -> tuple[str, Tenure] | None:
        """Return the name that the voters know for a role, and its tenure; None if that is unsettled."""
        try:
            return self._resolver.meant(self._resolver.name_of(role))
        except BadInput:  # several roles look like this name
            return role, VACANT
        except KeyError:
            return None

    def _tenure_of(self, name: str) -> Tenure:
        if name in self._unsettled:
            raise KeyError(name)
        return self._tenures.get(name, VACANT)


class Quorum:
    """Keeps a session for one thread. Call the queries within `attempt`.

    Attributes:
        problem: Why the last attempt failed; empty if it succeeded.
        failed_s: When the last attempt failed, by `boottime_s`; minus infinity if it succeeded.
    """

    def __init__(self, settings: Settings, view: LedgerView, should_stop: Callable[[], bool]) -> None:
        self.problem = ""
        self.failed_s = -inf
        self._settings = settings
        self._view = view
        self._should_stop = should_stop
        self._failures = 0
        self._stack = ExitStack()
        self._open: Session | None = None
        self._learned: Electorate | None = None
        self._session_end = Deadline(SESSION_S)
        self._no_list: Deadline | None = None
        self._no_list_s = _NO_LIST_S[0]

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Record the outcome of a `with` block in `problem`, and suppress its exception."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - the waiting clients need an answer whatever has failed
            # The full text of NoQuorum may name a role that a different client has asked for.
            self.problem = error.lack if isinstance(error, NoQuorum) else str(error)
            self.failed_s = boottime_s()
            self._failures += 1
            logger.warning(
                "cannot read roles for HTTP clients: %s", self.problem, extra=occurrence(self._failures)
            )
            self._close()
        else:
            if self._failures:
                logger.info("roles can be read for HTTP clients again")
            self._failures, self.problem, self.failed_s = 0, "", -inf

    def close(self) -> None:
        """Close the session of a thread that is idle, and have its serial numbers saved."""
        if self._open is not None:
            self._close()
            self._view.reload()

    def _close(self) -> None:
        if self._open is not None:
            self._view.serials(self._open.voters.rollbacks.new_serials())
            self._learned, self._open = self._open.records.current, None
        self._stack.close()

    def role(self, role: str) -> tuple[str, Tenure]:
        """Return the name that the voters know for a role, and its tenure. Raises a query's errors."""
        session, deadline = self._session(), Deadline(TIMEOUT_S)
        resolver = Resolver(
            lambda: self._view.beyond_ascii, lambda name: session.tenure_of(name, deadline=deadline)
        )
        try:
            return resolver.meant(session.names.name_of(role, deadline=deadline))
        except BadInput:  # no node can ever hold a role of this name, or several roles look like it
            return role, VACANT

    def is_listing_quicker(self, count: int) -> bool:
        """Whether a list of all roles probably takes less time than queries about `count` of them."""
        if count < 2 or (self._no_list is not None and self._no_list.left_s()):
            return False
        session, roles = self._session(), self._view.role_count
        if not session.has_agent:
            return roles <= min(_ROLES_PER_QUERY * count, _MAX_LISTED_BY_SERF)
        return roles <= count * max(_ROLES_PER_QUERY, session.voters.network.answer_s / _LISTED_ROLE_S)

    def all_roles(self) -> RoleList | None:
        """Return the list of all roles, or None if no quorum sends it in time. Raises a query's errors."""
        session = self._session()
        electorate = session.electorate(deadline=Deadline(TIMEOUT_S))
        with suppress(NoQuorum):  # a query about a single role tells whether there is a quorum
            if listed := queries.list_holders(session.voters, electorate, deadline=Deadline(_LIST_S)):
                session.records.follow(electorate)
                self._no_list_s = _NO_LIST_S[0]
                return RoleList(*listed)
        self._no_list, self._no_list_s = Deadline(self._no_list_s), min(4 * self._no_list_s, _NO_LIST_S[1])
        return None

    def date(self, name: str, tenure: Tenure, deadline: Deadline) -> str | None:
        """Return when a tenure started, by the voters' clocks. Raises a query's errors."""
        entries = self._session().tenures(name, current=tenure, limit=1, deadline=deadline)
        return next((utc(entry.at) for entry in entries if entry.term == tenure.term), None)

    def _is_outdated(self, session: Session) -> bool:
        is_detour = not session.has_agent and is_agent_up(self._settings, session.node)
        return is_detour or not self._session_end.left_s()

    def _session(self) -> Session:
        if self._open is not None and self._is_outdated(self._open):
            self._close()
        if self._open is None:
            wait([self._view.reload()], _RELOAD_S)
            electorate, learned = self._view.electorate, self._learned
            if electorate and learned and learned.polity == electorate.polity:
                electorate = learned if learned.epoch > electorate.epoch else electorate
            self._open = self._stack.enter_context(
                open_holder_session(
                    self._settings,
                    self._view.node,
                    electorate,
                    limit_s=TIMEOUT_S,
                    fallback_limit_s=_SERF_FALLBACK_S,
                    should_stop=self._should_stop,
                    serials=self._view.serials({}),
                )
            )
            self._open.voters.ignores_other_polities = electorate is not None
            self._session_end = Deadline(SESSION_S)
        return self._open
