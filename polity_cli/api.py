"""The library: a `Polity` runs elections, recalls and queries, and votes while it is open.

`docs/library.md` describes it. Names such as `run_election` are those of the Go package that it replaces.
"""

import logging
import threading
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future
from concurrent.futures import wait as wait_for_futures
from contextlib import contextmanager
from types import TracebackType

from polity_cli.client.connect import connect_to_agent
from polity_cli.client.explain import error_of
from polity_cli.client.local import node_name
from polity_cli.client.pool import SessionPool
from polity_cli.client.session import DEFAULT_TIMEOUT_S, TENURES, Session
from polity_cli.config import settings
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.operation import Outcome, Purpose
from polity_cli.consensus.rollback import way_out
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    ElectionAborted,
    FoundingRefused,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    SerfProtocolError,
    SerfTimeout,
    SerfUnreachable,
)
from polity_cli.membership.first_election import elect_or_found
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change
from polity_cli.serf.streams import Stream
from polity_cli.serf.types import Event, StreamClosed, StreamOverflow
from polity_cli.system.clock import Deadline
from polity_cli.transport.subscription import DISCONNECT_TIMEOUT_S, subscribe
from polity_cli.voter.events import Voter
from polity_cli.voter.ledger import Ledger, ledger_path

Operation = Callable[[Session, str, Deadline], Outcome]
Take = Callable[[SerfClient, Event | None], None]

log = logging.getLogger("polity")

_TICK_S = 0.25
_ABORT_S = 2.0


class Election(Future["Tenure"]):
    """The future of an election, a recall or a transfer. `result()` returns the tenure that was decided.

    It raises LostElection, RoleUnfilled, GuardFailed or SlotTaken if the operation had no effect, NoQuorum if
    it can have none later, and OutcomeUnknown if it may have one. Other errors are ElectionAborted, SerfError
    and Unfit.
    """

    def __init__(self) -> None:
        super().__init__()
        self._abort = threading.Event()
        self.set_running_or_notify_cancel()

    def abort(self) -> None:
        """Abort the operation. Unless it is decided already, `result()` raises ElectionAborted.

        The error's `may_take_effect` says whether the operation may take effect nevertheless.
        """
        self._abort.set()

    @property
    def aborted(self) -> bool:
        """Whether `abort` was called, even if that was too late."""
        return self._abort.is_set()


class Polity:
    """Access to the polity of a Serf cluster from one of its nodes. It also votes, if it gets events.

    `serf` is a connected client, and `events` is what its `stream` returns. A thread answers the queries and
    user events of the namespace from the ledger in `state_dir`. Without events this object does not vote; the
    hook or `polity agent` may do so. `quorum_func` maps the number of voters to the votes that elections of
    this object need. It can only raise the number that the electorate's rule asks for.
    """

    def __init__(
        self,
        serf: SerfClient,
        events: Iterable[Event] | None = None,
        *,
        namespace: str = settings.DEFAULT_NAMESPACE,
        state_dir: str | None = None,
        quorum_func: Callable[[int], int] | None = None,
    ) -> None:
        self.serf = serf
        self.log = log
        self.quorum_func = quorum_func
        self._namespace = settings.check_namespace(namespace)
        self._state_dir = state_dir or settings.load_for_voter()[0]
        self._closed = threading.Event()
        self._running: set[Election] = set()
        self._sessions = SessionPool(
            lambda: Session(self.serf, namespace=self._namespace, state_dir=self._state_dir)
        )
        self._owns_client = False
        self._reconnect: Callable[[], SerfClient] | None = None
        self._voter: threading.Thread | None = None
        if events is not None:
            self._start_voting(lambda take: self._take_given(serf, events, take), node_name(serf))

    @classmethod
    def connect(
        cls,
        rpc_addr: str | None = None,
        *,
        rpc_auth_file: str | None = None,
        namespace: str | None = None,
        state_dir: str | None = None,
        quorum_func: Callable[[int], int] | None = None,
        vote: bool = True,
    ) -> "Polity":
        """Connect to the local agent, and reconnect when the agent restarts.

        Settings that are not given come from the environment and the configuration file, as for the commands.
        With `vote=False`, this object does not vote.
        """
        given = settings.load(
            rpc_addr=rpc_addr, rpc_auth_file=rpc_auth_file, namespace=namespace, state_dir=state_dir
        )

        def dial() -> SerfClient:
            return connect_to_agent(given)

        serf = dial()
        polity = cls(serf, namespace=given.namespace, state_dir=given.state_dir, quorum_func=quorum_func)
        polity._owns_client = True
        polity._reconnect = dial
        if vote:

            def take_streamed(take: Take) -> None:
                subscribe(dial, given.namespace, take, stop=polity._closed, on_change=polity._log_disconnect)

            polity._start_voting(take_streamed, node_name(serf))
        return polity

    def __enter__(self) -> "Polity":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Abort all operations and stop voting. A client that was passed to the constructor stays open.

        If the agent is busy this takes some seconds: it waits for a safe moment to disconnect, because the
        agent could crash otherwise.
        """
        self._closed.set()
        aborted = list(self._running)
        for election in aborted:
            election.abort()
        wait_for_futures(aborted, timeout=_ABORT_S)  # they need the client to find out their outcome
        self._sessions.close()
        if self._owns_client:
            self.serf.close()
        if self._voter is not None:
            self._voter.join(timeout=DISCONNECT_TIMEOUT_S + 2.0)

    def run_election(
        self,
        role: str,
        *,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        wait: bool = False,
        slot: str = "",
        reason: str = "",
    ) -> Election:
        """Stand for `role` with this node as candidate. Succeeds too if this node holds the role already.

        With `wait`, retry until the time limit if too few voters are alive. A `slot` has 1 to 32 characters;
        the election is won only if the slot comes after all earlier slots of the role, and raises SlotTaken
        otherwise. Digits in slots are compared as numbers. If this node holds the role already, check the
        tenure's `slot`. The `reason` has up to 100 bytes and appears in `query_log`.
        """
        return self._start(
            Purpose.ELECT,
            role,
            timeout_s,
            lambda session, name, deadline: elect_or_found(
                session,
                name,
                deadline=deadline,
                retry=wait,
                quorum_func=self.quorum_func,
                slot=slot,
                reason=reason,
            ),
        )

    def run_recall_election(
        self,
        role: str,
        *,
        holder: str | None = None,
        term: int | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        wait: bool = False,
        reason: str = "",
    ) -> Election:
        """Make `role` vacant, if given only if `holder` holds it and only in `term`.

        Raises RoleUnfilled if it is vacant already.
        """
        return self._start(
            Purpose.RECALL,
            role,
            timeout_s,
            lambda session, name, deadline: session.recall(
                name, holder=holder, term=term, deadline=deadline, retry=wait, reason=reason
            ),
        )

    def run_transfer(
        self,
        role: str,
        to: str,
        *,
        holder: str | None = None,
        term: int | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        wait: bool = False,
        reason: str = "",
    ) -> Election:
        """Give `role` to the node `to` in one step. `holder` and `term` limit this as for a recall.

        Succeeds too if `to` holds the role already. Raises RoleUnfilled if the role is vacant, and
        BadInput if Serf does not show `to` alive.
        """
        return self._start(
            Purpose.TRANSFER,
            role,
            timeout_s,
            lambda session, name, deadline: session.transfer(
                name, to, holder=holder, term=term, deadline=deadline, retry=wait, reason=reason
            ),
        )

    def forget(
        self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, wait: bool = False, reason: str = ""
    ) -> Election:
        """Remove a vacant `role` from the lists. If the name comes back, its terms continue above these.

        Raises GuardFailed if a node holds the role, and RoleUnfilled if there is no such role.
        """
        return self._start(
            Purpose.FORGET,
            role,
            timeout_s,
            lambda session, name, deadline: session.forget(
                name, deadline=deadline, retry=wait, reason=reason
            ),
        )

    def query_log(
        self, role: str, *, limit: int = TENURES, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> list[HistoryEntry]:
        """The latest tenures of `role` from a quorum, the newest first; empty if the role never had a holder.

        Each has `term`, `holder` (None if vacant), `at` (Unix time by the voters' clocks), `slot` and
        `reason`.
        """
        with self._session() as session:
            return session.tenures(role, limit=limit, deadline=Deadline(timeout_s))

    def query_role(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> str | None:
        """The name of the node that holds `role`, decided by a quorum; None if the role is vacant."""
        return self.tenure(role, timeout_s=timeout_s).holder

    def tenure(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> Tenure:
        """The tenure of `role`, decided by a quorum. Its `term` is the fencing token."""
        with self._session() as session:
            _, outcome = session.who_is_meant(role, deadline=Deadline(timeout_s))
            error = error_of((Purpose.QUERY, role), outcome, session.electorate())
        if error is not None:
            raise error
        assert outcome.tenure is not None
        return outcome.tenure

    @contextmanager
    def _session(self, should_stop: Callable[[], bool] = lambda: False) -> Iterator[Session]:
        """A session for one operation."""
        if self.serf.closed and self._reconnect is not None and not self._closed.is_set():
            self._sessions.clear()
            self.serf = self._reconnect()
        with self._sessions.lend(should_stop) as session:
            try:
                yield session
            finally:
                if session.rolled_back:
                    self.log.warning("%s", way_out(session.rolled_back))

    def _start(self, purpose: Purpose, role: str, timeout_s: float, operation: Operation) -> Election:
        """Run an operation in a thread of its own."""
        election = Election()
        self._running.add(election)

        def run() -> None:
            try:
                with self._session(lambda: election.aborted) as session:
                    deadline = Deadline(timeout_s)
                    outcome = operation(session, role, deadline)
                    if other := session.names.meant_instead(role, outcome, deadline):
                        outcome = operation(session, other, deadline)
                    error = error_of((purpose, role), outcome, session.electorate(), session.last_members)
                if error is not None:
                    raise error
                assert outcome.tenure is not None
                election.set_result(outcome.tenure)
            except BaseException as problem:  # noqa: BLE001 - the caller of `result` gets it
                election.set_exception(_as_aborted(problem) if election.aborted else problem)
            finally:
                self._running.discard(election)

        threading.Thread(target=run, name=f"polity {purpose.value} {role}", daemon=True).start()
        return election

    def _take_given(self, serf: SerfClient, events: Iterable[Event], take: Take) -> None:
        """Pass the events that the caller gave to `take`. The caller's connection stays open."""
        for event in self._with_silences(events) if isinstance(events, Stream) else events:
            if self._closed.is_set():
                return
            try:
                take(serf, event)
            except (SerfUnreachable, SerfTimeout, SerfProtocolError) as error:
                self.log.warning("%s", error)

    def _with_silences(self, events: Stream[Event]) -> Generator[Event | None, None, None]:
        """The events of a stream, and None after each short silence, so that the voter notices `close`."""
        while True:
            try:
                yield events.next(_TICK_S)
            except StreamOverflow as gap:
                self.log.warning("%s", gap)
            except StreamClosed:
                return

    def _start_voting(self, take_events: Callable[[Take], None], node: str) -> None:
        """Start a thread in which `take_events` passes each event to the voter."""
        path = ledger_path(self._state_dir, self._namespace, node)
        # Open the ledger here once, so that the caller gets the error if it cannot be used.
        probe = Ledger.open(path, node)
        probe.close()

        def vote() -> None:
            ledger = Ledger.open(path, node)
            voter = Voter(ledger, self._namespace)

            def take(client: SerfClient, event: Event | None) -> None:
                if event is not None:
                    voter.take(event, client.respond)

            try:
                take_events(take)
            except PolityError as error:
                if not self._closed.is_set():
                    self.log.error("%s has stopped voting: %s. %s", node, error, error.hint)
            finally:
                ledger.close()

        self._voter = threading.Thread(target=vote, name="polity voter", daemon=True)
        self._voter.start()

    def _log_disconnect(self, change: Change) -> None:
        if change.error is not None:
            self.log.warning("%s", change.error)


def _as_aborted(problem: BaseException) -> BaseException:
    """The error of an aborted operation: ElectionAborted, unless the operation was decided before."""
    if not isinstance(problem, NoQuorum | OutcomeUnknown | FoundingRefused):
        return problem
    may_take_effect = isinstance(problem, OutcomeUnknown)
    return ElectionAborted(f"aborted; {problem}", may_take_effect=may_take_effect, hint=problem.hint)
