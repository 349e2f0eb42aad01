"""The library: a `Polity` runs elections, recalls and queries, and votes while it is open.

`docs/library.md` describes it. Names such as `run_election` come from the Go package that it replaces.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import Future
from concurrent.futures import wait as wait_for_futures
from contextlib import closing, contextmanager
from functools import cache, cached_property, partial
from itertools import takewhile
from math import inf
from types import TracebackType
from typing import Any

from polity_cli.client import uses
from polity_cli.client.client import Client
from polity_cli.client.connect import connect_to_serf
from polity_cli.client.explain import error_of
from polity_cli.client.local import node_name
from polity_cli.client.seats import check_seats
from polity_cli.client.session import TENURES, Session
from polity_cli.config import environment, settings
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.operation import Outcome, Purpose
from polity_cli.consensus.rollback import rollback_advice
from polity_cli.consensus.slot import check_slot
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    BadInput,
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
from polity_cli.run.hold import Hold, lose_all
from polity_cli.run.job import Bounds, Job
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change
from polity_cli.serf.streams import Stream
from polity_cli.serf.types import Event, StreamClosed, StreamOverflow
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import complete, start_thread
from polity_cli.transport.own_tag import OwnTag
from polity_cli.transport.subscription import DISCONNECT_TIMEOUT_S, subscribe
from polity_cli.voter.events import Voter
from polity_cli.voter.ledger import Ledger, ledger_path
from polity_cli.watch.iterator import CLOSE_TIMEOUT_S, Feed, Watch

_TICK_S = 0.25
"""How soon the voter notices `close` while the caller's stream is silent, which only the caller may end."""


class Election(Future[Tenure]):
    """The future of an election, a recall or a transfer. `result()` returns the tenure that was decided.

    `result()` raises LostElection, RoleUnfilled, GuardFailed or SlotTaken if the voters decided against the
    operation, NoQuorum if the operation was not decided and cannot take effect later, and OutcomeUnknown if
    it may still take effect. Other errors are ElectionAborted, SerfError and Unfit.

    `await election` returns or raises the same. Cancelling the `await` aborts the operation.
    """

    def __init__(self) -> None:
        super().__init__()
        self._abort = Stop()
        self.set_running_or_notify_cancel()

    def __await__(self) -> Generator[Any, None, Tenure]:
        return asyncio.wrap_future(self).__await__()

    def cancel(self) -> bool:
        """Abort the operation if it still runs. Returns False, because votes cannot be taken back.

        asyncio calls this when an `await` of the election is cancelled.
        """
        if not self.done():
            self.abort()
        return False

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
    """Access to the polity of a Serf cluster from one of its nodes. Given `events`, it also votes.

    `serf` is a connected client, and `events` is what its `stream` returns. A thread answers the queries and
    user events of the namespace from the ledger in `state_dir`. Without events this object does not vote; the
    hook or `polity agent` may do so. `quorum_func` maps the number of voters to the number of votes that this
    object's elections need. The function can raise the electorate's quorum, but not lower it.

    Stop `events` before `close`, so that the voting thread ends at once. If an error stops that thread, the
    error is logged, and elections continue without this vote.
    """

    def __init__(
        self,
        serf: SerfClient,
        events: Iterable[Event] | None = None,
        *,
        namespace: str = environment.DEFAULT_NAMESPACE,
        state_dir: str | None = None,
        quorum_func: Callable[[int], int] | None = None,
    ) -> None:
        namespace = environment.check_namespace(namespace)
        state_dir = state_dir or environment.load_for_voter()[0]
        given = settings.Settings(
            serf.addr, serf.auth_key, state_dir, namespace, None, rpc_user=serf.serf_user
        )
        self._client = Client(given, serf=serf, is_service=True)
        self.log = logger
        self.quorum_func = quorum_func
        self._namespace = namespace
        self._pid = os.getpid()
        self._closed = Stop()
        self._running: set[Election] = set()
        self._feeds: set[Feed] = set()
        self._voter: threading.Thread | None = None
        if events is not None:
            self._start_voting(events)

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
        client = Client(given, is_service=True)
        try:
            polity = cls(
                client.serf(), namespace=given.namespace, state_dir=given.state_dir, quorum_func=quorum_func
            )
            polity._client = client
            if vote:
                polity._start_voting()
        except BaseException:
            client.close()
            raise
        return polity

    def __enter__(self) -> "Polity":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Abort all operations, end all watches and stop voting. A client of the caller's stays open.

        This takes some seconds if the Serf agent is busy, because the voter waits for a safe moment to
        disconnect. Otherwise the Serf agent could crash. Open holds are told of a loss, and give their roles
        back when their blocks end.
        """
        self._closed.set()
        lose_all(self._closed)
        aborted = list(self._running)
        for election in aborted:
            election.abort()
        feeds = list(self._feeds)
        for feed in feeds:
            feed.stop()
        # Elections need the client to find out their outcome.
        running: list[Future[Any]] = [*aborted, *(feed.ended for feed in feeds)]
        wait_for_futures(running, timeout=CLOSE_TIMEOUT_S)
        self._client.close()
        if self._voter is not None:
            self._voter.join(timeout=DISCONNECT_TIMEOUT_S + 2.0)

    @property
    def serf(self) -> SerfClient:
        """The connection to Serf. After `connect`, it is a new one once the Serf agent has restarted."""
        return self._client.serf()

    @serf.setter
    def serf(self, serf: SerfClient) -> None:
        self._client.replace_serf(serf)

    @cached_property
    def node(self) -> str:
        """This node's name in Serf: the candidate of this object's elections."""
        with self._session() as session:
            return session.node

    def hold(
        self,
        role: str,
        *,
        wait: bool | float = True,
        max: int = 1,
        slot: str = "",
        reason: str = "",
        lease_s: int | None = None,
        check_s: float | None = None,
        grace_s: float | None = None,
        kill_grace_s: float | None = None,
        take_over: bool = True,
        kill: bool = False,
    ) -> Hold:
        """Hold `role` for a `with` or `async with` block, which excludes its other blocks and runs.

        `wait` is True to stand by without a limit, False not to, or the longest wait in seconds. `max` lets
        that many work at once. `slot`, `reason`, `lease_s`, `check_s`, `grace_s`, `kill_grace_s` and
        `take_over` are the options of `polity run`. With `kill`, the kernel kills this process if the block
        still runs `kill_grace_s` after a loss. Raises BadInput.
        """
        if os.getpid() != self._pid:
            raise BadInput(
                "this Polity was made before a fork, and shares its connections with the parent process",
                hint="call Polity.connect() in the child",
            )
        if wait is not True and not wait >= 0:
            raise BadInput(f"wait must be True, False or a number of seconds, not {wait!r}")
        check_seats(role, max, slot)
        job = Job(
            role,
            (),
            Bounds.of(lease_s, check_s, grace_s, kill_grace_s),
            slot and check_slot(slot),
            reason=reason,
            wait=bool(wait),
            wait_for_s=inf if isinstance(wait, bool) or not wait else wait,
            takes_over=take_over,
            seats=max,
            is_block=True,
        )
        return Hold(job, self._client, self._closed, kill=kill)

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

        The node is elected, not the process: this succeeds for every process of the holding node.

        With `wait`, retry until the time limit if too few voters are alive. A `slot` has 1 to 32 characters.
        The election is won only if the slot comes after all earlier slots of the role; otherwise `result()`
        raises SlotTaken. Digits in slots are compared as numbers. If this node holds the role already, check
        the tenure's `slot`. The `reason` has up to 100 bytes and appears in `query_log`.
        """
        elect = partial(elect_or_found, retry=wait, quorum_func=self.quorum_func, slot=slot, reason=reason)
        return self._start(Purpose.ELECT, elect, role, timeout_s)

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
        """Make `role` vacant. If `holder` or `term` is given, the current tenure must match.

        Raises RoleUnfilled if the role is vacant already.
        """
        recall = partial(Session.recall, holder=holder, term=term, retry=wait, reason=reason)
        return self._start(Purpose.RECALL, recall, role, timeout_s)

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
        """Give `role` to the node `to` in one step. `holder` and `term` are guards, as in a recall.

        Succeeds too if `to` holds the role already. Raises RoleUnfilled if the role is vacant, and
        BadInput if Serf does not show `to` alive.
        """
        transfer = partial(Session.transfer, to=to, holder=holder, term=term, retry=wait, reason=reason)
        return self._start(Purpose.TRANSFER, transfer, role, timeout_s)

    def forget(
        self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, wait: bool = False, reason: str = ""
    ) -> Election:
        """Remove a vacant `role` from the lists. If the name is used again, its terms continue to rise.

        Raises GuardFailed if a node holds the role, and RoleUnfilled if there is no such role.
        """
        forget = partial(uses.forget, retry=wait, reason=reason)
        return self._start(Purpose.FORGET, forget, role, timeout_s)

    def query_log(
        self, role: str, *, limit: int = TENURES, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> list[HistoryEntry]:
        """The latest tenures of `role` from a quorum, the newest first; empty if the role never had a holder.

        Each entry has `term`, `holder` (None if vacant), `at` (Unix time by the voters' clocks), `slot` and
        `reason`.
        """
        with self._session() as session:
            return session.tenures(role, limit=limit, fills_gaps=True, deadline=Deadline(timeout_s))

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

    def roles(self, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> dict[str, Tenure]:
        """The tenure of every role, held or vacant, by name in byte order.

        A quorum has decided each tenure, but the list is not a snapshot of a single moment.
        """
        with self._session() as session:
            tenures = session.holders(deadline=Deadline(timeout_s))
        return {role: tenure for role, tenure in tenures.items() if not tenure.is_unused}

    def watch(self, *roles: str, since: Mapping[str, int] | None = None, every_s: float = 15.0) -> Watch:
        """The present state of these roles (default: all), and then each change, for `for` and `async for`.

        A quorum has decided each `RoleChange`. A role's changes come in the order of their terms, and none is
        left out while the voters remember it. `since` maps roles to the last term that the caller has
        handled; the watch continues after that term.

        This node's agent or ledger wakes the watch. It also asks a quorum every `every_s` seconds. Without a
        quorum or Serf it logs a warning and retries. It has one thread, and ends when it or this object is
        closed.
        """
        feed = Feed(
            roles,
            {} if since is None else since,
            every_s=every_s,
            client=self._client,
            node=self.node,
            log=self.log,
        )
        self._feeds.add(feed)
        feed.ended.add_done_callback(lambda _: self._feeds.discard(feed))
        if self._closed.is_set():
            feed.stop()
        return Watch(feed)

    @contextmanager
    def _session(self, stop: Stop | None = None) -> Iterator[Session]:
        if self._closed.is_set() and self.serf.closed:  # the client would connect again, for its holders
            raise SerfUnreachable("this Polity is closed", hint="make a new one with Polity.connect")
        with self._client.session(stop) as session:
            try:
                yield session
            finally:
                if session.rolled_back:
                    self.log.warning("%s", rollback_advice(session.rolled_back))

    def _start(
        self, purpose: Purpose, operation: Callable[..., Outcome], role: str, timeout_s: float
    ) -> Election:
        """Run `operation(session, role, deadline=...)` in a new thread."""
        election = Election()
        self._running.add(election)
        election.add_done_callback(self._running.discard)

        def run() -> Tenure:
            try:
                with self._session(election._abort) as session:
                    deadline = Deadline(timeout_s)
                    outcome = operation(session, role, deadline=deadline)
                    if other := session.meant_instead(role, outcome, deadline):
                        outcome = operation(session, other, deadline=deadline)
                    error = error_of((purpose, role), outcome, session.electorate(), session.last_members)
                if error is not None:
                    raise error
            except (NoQuorum, OutcomeUnknown, FoundingRefused) as undecided:
                if not election.aborted:
                    raise
                raise ElectionAborted(
                    f"aborted; {undecided}",
                    may_take_effect=isinstance(undecided, OutcomeUnknown),
                    hint=undecided.hint,
                ) from None
            assert outcome.tenure is not None
            return outcome.tenure

        start_thread(f"polity {purpose.value} {role}", complete, election, run)
        return election

    def _start_voting(self, events: Iterable[Event] | None = None) -> None:
        """Start the voter's thread. Without `events`, the voter subscribes on a connection of its own."""
        node = node_name(self.serf)
        path = ledger_path(self._client.settings.state_dir, self._namespace, node)
        Ledger.open(path, node).close()  # raises here, in the caller's thread, if the ledger is unusable
        self._voter = start_thread("polity voter", self._vote, path, node, events)

    def _vote(self, path: str, node: str, events: Iterable[Event] | None) -> None:
        ledger = Ledger.open(path, node)
        voter_for = cache(partial(Voter, ledger, self._namespace))  # a program may replace `log` at any time
        tag = OwnTag(self._namespace, node)

        def answer(client: SerfClient, event: Event | None) -> None:
            if event is not None:
                voter_for(logger=self.log).take(event, client.respond, partial(tag.is_set, client))

        with closing(ledger):
            try:
                if events is None:
                    subscribe(
                        partial(connect_to_serf, self._client.settings),
                        self._namespace,
                        answer,
                        stop=self._closed,
                        on_change=self._log_disconnect,
                    )
                    return
                for event in self._until_closed(events):
                    try:
                        answer(self.serf, event)
                    except (SerfUnreachable, SerfTimeout, SerfProtocolError) as error:
                        self.log.warning("%s", error)
            except PolityError as error:
                if not self._closed.is_set():
                    self.log.error("%s has stopped voting: %s. %s", node, error, error.hint)

    def _until_closed(self, events: Iterable[Event]) -> Iterator[Event | None]:
        """Yield the caller's events until `close` is called. A silent stream yields None now and then."""
        if not isinstance(events, Stream):
            yield from takewhile(lambda _: not self._closed.is_set(), events)
            return
        while True:
            try:
                event = events.next(_TICK_S)
            except StreamOverflow as gap:
                self.log.warning("%s", gap)
                continue
            except StreamClosed:
                return
            if self._closed.is_set():
                return
            yield event

    def _log_disconnect(self, change: Change) -> None:
        if change.error is not None:
            self.log.warning("%s", change.error)
