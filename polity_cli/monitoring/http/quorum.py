"""Queries a quorum about roles on behalf of HTTP clients, without accessing the local disk."""

from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import wait
from contextlib import AbstractContextManager, contextmanager, suppress
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.connections import HolderTerms
from polity_cli.core.client.list_or_query import should_list_for_http
from polity_cli.core.client.resolver import Resolver
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.operations.active_roles import list_active
from polity_cli.errors import BadInput, NoQuorum
from polity_cli.monitoring.http.ledger_view import LedgerView
from polity_cli.system.clock import Deadline, backoff_s, boottime_s, utc
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

TIMEOUT_S = 1.5
"""The timeout for a query. A slower answer is of little use to a load balancer."""
_VIEW_MAX_AGE_S = 10.0
"""The maximum age of the ledger view while clients are active."""
_SERF_FALLBACK_S = 0.25
"""The timeout for calls to Serf when the agent's direct connections can be used instead."""
_RELOAD_S = 0.1
"""How long a query waits for the ledger view to reload before it uses the previous one."""
_LIST_TIMEOUT_S = 1.0
"""The timeout for listing roles. If listing fails, there is still time to query the client's role."""
_LIST_BACKOFF_S = 10.0, 600.0
"""The first and longest backoff after listing roles has failed. Slow voters must not get more work."""


class ListedTenures:
    """The tenures of all roles, except the `unsettled` roles, which need a query each.

    If the list `is_short`, so does every role that it lacks.
    """

    def __init__(
        self, tenures: Mapping[str, Tenure], unsettled: Collection[str], *, is_short: bool = False
    ) -> None:
        self.is_short = is_short
        self._tenures = tenures
        self._unsettled = set(unsettled)
        non_ascii = [name for name in (*tenures, *unsettled) if not name.isascii()]
        self._resolver = Resolver(lambda: non_ascii, self._tenure_of)

    def find(self, role: str) -> tuple[str, Tenure] | None:
        """Return a role's name as the voters store it, and its tenure, or None if it is unsettled."""
        try:
            return self._resolver.meant(self._resolver.name_of(role))
        except BadInput:  # several roles look like this name
            return role, VACANT
        except KeyError:
            return None

    def _tenure_of(self, name: str) -> Tenure:
        if name in self._unsettled or (self.is_short and name not in self._tenures):
            raise KeyError(name)
        return self._tenures.get(name, VACANT)


class Quorum:
    """Runs queries in one thread, inside `attempt`, through a `client` that does not use the ledger.

    Attributes:
        problem: Why the last attempt failed; empty if it succeeded.
        failed_s: When the last attempt failed, by `boottime_s`; minus infinity if it succeeded.
    """

    def __init__(self, client: Client, view: LedgerView, stop: Stop) -> None:
        self.problem = ""
        self.failed_s = self._reloaded_s = -inf
        self._list_backoff: Deadline | None = None
        self._client = client
        self._view = view
        self._stop = stop
        self._failures = self._failed_lists = 0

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
            self._reloaded_s = -inf  # this node may belong to another cluster by now
        else:
            if self._failures:
                logger.info("roles can be read for HTTP clients again")
            self._failures, self.problem, self.failed_s = 0, "", -inf

    def role(self, role: str) -> tuple[str, Tenure]:
        """Return a role's name as the voters store it, and its tenure. Query errors propagate."""
        with self._session() as session:
            deadline = Deadline(TIMEOUT_S)
            resolver = Resolver(
                lambda: self._view.irregular, lambda name: session.tenure_of(name, deadline=deadline)
            )
            try:
                return resolver.meant(session.name_of(role, deadline=deadline))
            except BadInput:  # no node can ever hold a role of this name, or several roles look like it
                return role, VACANT

    @property
    def lists_every_role(self) -> bool:
        """Whether `all_roles` includes the roles that have long been vacant."""
        return not self._view.is_large

    def is_listing_quicker(self, count: int) -> bool:
        """Return whether listing all roles is probably faster than querying `count` of them."""
        if count < 2 or (self._list_backoff and self._list_backoff.left_s()):
            return False
        with self._session() as session:
            roles = self._view.role_count
            return should_list_for_http(count, roles, has_agent=session.has_agent, answer_s=session.answer_s)

    def all_roles(self) -> ListedTenures | None:
        """Return the list of all roles, or None if no quorum sends it in time. Query errors propagate."""
        with self._session() as session:
            session.voter_list(deadline=Deadline(TIMEOUT_S))
            with suppress(NoQuorum):  # a query for a single role will show whether there is a quorum
                if listed := self._list(session, Deadline(_LIST_TIMEOUT_S)):
                    self._failed_lists = 0
                    return listed
        self._failed_lists += 1
        self._list_backoff = Deadline(backoff_s(self._failed_lists, *_LIST_BACKOFF_S))
        return None

    def _list(self, session: Session, deadline: Deadline) -> ListedTenures | None:
        if self.lists_every_role:
            full = session.list_holders(deadline)
            return None if full is None else ListedTenures(*full)
        short = list_active(session, deadline, with_recent=True)
        if short is None:
            return None
        tenures = {role: tenure for role, tenure in short.items() if tenure is not None}
        return ListedTenures(tenures, short.keys() - tenures.keys(), is_short=True)

    def date(self, name: str, tenure: Tenure, deadline: Deadline) -> str | None:
        """Return when a tenure started, by the voters' clocks. Query errors propagate."""
        with self._session() as session:
            entries = session.tenures(name, current=tenure, limit=1, deadline=deadline)
        return next((utc(entry.at) for entry in entries if entry.term == tenure.term), None)

    def _session(self) -> AbstractContextManager[Session]:
        if boottime_s() >= self._reloaded_s + _VIEW_MAX_AGE_S:
            wait([self._view.reload()], _RELOAD_S)
            self._reloaded_s = boottime_s()
        voter_list = self._view.voter_list
        holding = voter_list and HolderTerms(self._view.node, voter_list, _SERF_FALLBACK_S)
        return self._client.session(self._stop, TIMEOUT_S, holding=holding)
