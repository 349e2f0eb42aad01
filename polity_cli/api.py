"""The library: a `Polity` holds roles, and runs elections, recalls and queries.

`docs/guides/library.md` describes it. Names such as `run_election` come from the Go package that it replaces.
"""

import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from concurrent.futures import wait as wait_for_futures
from contextlib import contextmanager
from functools import cached_property, partial
from math import inf
from types import TracebackType
from typing import Any, ClassVar, Self
from weakref import WeakSet, WeakValueDictionary

from polity_cli.client.client import Client
from polity_cli.client.explain import error_of
from polity_cli.client.library_words import library_words, rewords_errors
from polity_cli.client.seats import check_seats
from polity_cli.client.session import TENURES, Session
from polity_cli.config.duration import DEFAULT_TIMEOUT_S, TAKE_OVER_TIMEOUT_S
from polity_cli.consensus.drain_marks import roles_in
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.rollback import rollback_advice
from polity_cli.consensus.slot import check_slot
from polity_cli.consensus.tenure import Tenure, check_role
from polity_cli.errors import (
    BadInput,
    ElectionAborted,
    FoundingRefused,
    NoQuorum,
    OutcomeUnknown,
    SerfUnreachable,
)
from polity_cli.library.backend import Backend, GivenSettings
from polity_cli.library.election import Election as Election
from polity_cli.library.election import elect_node
from polity_cli.library.hold import Hold, lose_all
from polity_cli.library.standby import Held, Standby, close_all
from polity_cli.maintenance.drain import Drain, undrain
from polity_cli.maintenance.patience import TIMEOUT_S, RetryLoop
from polity_cli.maintenance.pause import Pause, resume
from polity_cli.maintenance.pin_checks import unless_pinned
from polity_cli.maintenance.transfer import Transfer, TransferRequest
from polity_cli.run.job import Bounds, Job
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Event
from polity_cli.status.work import Work
from polity_cli.system.arguments import checks_types
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import complete, start_thread
from polity_cli.transport.subscription import DISCONNECT_TIMEOUT_S
from polity_cli.view.reader import read_queue_view
from polity_cli.view.standbys import waiting
from polity_cli.watch.iterator import CLOSE_TIMEOUT_S, Feed, Watch


@rewords_errors
@checks_types
class Polity:
    """Access to the polity of a Serf cluster from one of its nodes. Threads may share it.

    `Polity()` connects when it is first used, and again when Serf or the agent restarts. Settings that are
    not given come from the environment and the configuration file, as for the commands. It leaves voting to
    the node's agent or hook; for a program that is its node's voter, see `connect`.

    `quorum_func` maps the number of voters to the number of votes that this object's elections need. The
    function can raise the electorate's quorum, but not lower it.

    `Polity(serf)` uses a connected `SerfClient` of the caller's. With `events`, which is what the client's
    `stream` returns, it also votes. Stop `events` before `close`, so that the voting thread ends at once.
    """

    _open_backend: ClassVar[Callable[..., Backend]] = Backend.open
    """`polity_cli.testing` replaces this."""

    def __init__(
        self,
        serf: SerfClient | None = None,
        events: Iterable[Event] | None = None,
        *,
        rpc_addr: str | None = None,
        rpc_auth_file: str | os.PathLike[str] | None = None,
        namespace: str | None = None,
        state_dir: str | os.PathLike[str] | None = None,
        quorum_func: Callable[[int], int] | None = None,
    ) -> None:
        if serf is None and events is not None:
            raise BadInput("events need the SerfClient that streams them", hint="call Polity(serf, events)")
        if serf is not None and (rpc_addr or rpc_auth_file):
            raise BadInput(
                "a SerfClient has its own address and token", hint="omit rpc_addr and rpc_auth_file"
            )
        place = GivenSettings(rpc_addr, _text(rpc_auth_file), namespace, _text(state_dir))
        self._backend = type(self)._open_backend(place, serf)
        self.log = logger
        self.quorum_func = quorum_func
        self._closed = Stop()
        self._running: set[Election] = set()
        self._feeds: set[Feed] = set()
        self._standbys: WeakSet[Standby] = WeakSet()
        self._voter: threading.Thread | None = None
        _polities[id(self)] = self
        if events is not None:
            self._start_voting(events)

    @classmethod
    def connect(
        cls,
        rpc_addr: str | None = None,
        *,
        rpc_auth_file: str | os.PathLike[str] | None = None,
        namespace: str | None = None,
        state_dir: str | os.PathLike[str] | None = None,
        quorum_func: Callable[[int], int] | None = None,
        vote: bool = True,
    ) -> Self:
        """Like `Polity()`, but connect at once, and vote for this node until `close` unless `vote` is False.

        A thread answers the other nodes from the ledger in `state_dir`. If an error stops that thread, the
        error is logged, and elections continue without this vote.
        """
        place = GivenSettings(rpc_addr, _text(rpc_auth_file), namespace, _text(state_dir))
        backend = cls._open_backend(place, None)
        try:
            # Subclasses may have the parameters of earlier versions, which need a connection.
            given = backend.client.settings
            polity = cls(
                backend.client.serf(),
                namespace=given.namespace,
                state_dir=given.state_dir,
                quorum_func=quorum_func,
            )
            polity._backend = backend
            if vote:
                polity._start_voting()
        except BaseException:
            backend.client.close()
            raise
        return polity

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Abort all operations, end all watches and stop voting. A client of the caller's stays open.

        This takes some seconds if the Serf agent is busy, because the voter waits for a safe moment to
        disconnect. Otherwise the Serf agent could crash. Open holds are told of a loss, and give their roles
        back when their blocks end. Standbys are closed first, and get 10 s to stop their work.
        """
        close_all(self._standbys)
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
    def _client(self) -> Client:
        return self._backend.client

    @property
    @library_words()
    def serf(self) -> SerfClient:
        """The connection to Serf. Unless it is the caller's, it is a new one once Serf has restarted."""
        return self._client.serf()

    @serf.setter
    def serf(self, serf: SerfClient) -> None:
        self._client.replace_serf(serf)

    @cached_property
    @library_words()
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
        service: bool = False,
    ) -> Hold:
        """Hold `role` for a `with` or `async with` block, which excludes its other blocks and runs.

        `wait` is True to stand by without a limit, False not to, or the longest wait in seconds, which
        ends at most a second late, even in mid-election. False takes as long as one election.

        `max` lets that many work at once. `slot`, `reason`, `lease_s`, `check_s`, `grace_s`, `kill_grace_s`
        and `take_over` are the options of `polity run`. With `kill`, the kernel kills this process if the
        block still runs `kill_grace_s` after a loss. With `service`, `polity status` reports the role while
        nobody holds it, and a drain waits for another waiter. Raises BadInput.
        """
        if wait is not True and (wait is None or not wait >= 0):
            raise BadInput(f"wait must be True, False or a number of seconds, not {wait!r}")
        check_seats(role, max, slot)
        if service and slot:
            raise BadInput("a service has no slots", hint="pass either service or slot")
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
            is_service=service,
        )
        return self._backend.hold(job, self._closed, kill=kill, log=lambda: self.log)

    def standby(
        self,
        role: str,
        work: Callable[[Held], object] | None = None,
        *,
        start: Callable[..., object] | None = None,
        stop: Callable[[], object] | None = None,
        max: int = 1,
        reason: str = "",
        lease_s: int | None = None,
        check_s: float | None = None,
        grace_s: float | None = None,
        kill_grace_s: float | None = None,
        take_over: bool = True,
        kill: bool = False,
    ) -> Standby:
        """Stand by for `role` in the background from now on, and work whenever this process has won it.

        Give either `work` or both `start` and `stop`:

        - `work(held)` runs for as long as the role is held. A plain function runs in a thread, and must
          return once `held.wait` or `held.valid` is False. A coroutine function is cancelled then.
        - `start()` begins work that goes on in the background; it gets `held` if it requires an argument.
          `stop()` ends that work, and must not return before the work has ended.

        If one of these is a coroutine function, all run in the caller's event loop. The role counts as a
        service. The other arguments are those of `hold`, and `Standby` says what happens after failures.
        This returns at once, also while Serf is down. Raises BadInput.
        """
        hold = partial(
            self.hold,
            role,
            max=max,
            reason=reason,
            lease_s=lease_s,
            check_s=check_s,
            grace_s=grace_s,
            kill_grace_s=kill_grace_s,
            take_over=take_over,
            kill=kill,
            service=True,
        )
        standby = Standby(hold, work, start, stop, lambda: self.log)
        self._standbys.add(standby)
        return standby

    def run_election(
        self,
        role: str,
        *,
        timeout_s: float | None = None,
        wait: bool = False,
        slot: str = "",
        reason: str = "",
        take_over: bool = False,
    ) -> Election:
        """Stand for `role` with this node as candidate. Succeeds too if this node holds the role already.

        The node is elected, not the process: this succeeds for every process of the holding node.

        With `wait`, retry until the time limit if too few voters are alive. A `slot` has 1 to 32 characters.
        The election is won only if the slot comes after all earlier slots of the role; otherwise `result()`
        raises SlotTaken. Digits in slots are compared as numbers. If this node holds the role already, check
        the tenure's `slot`. The `reason` has up to 100 bytes and appears in `query_log`.

        With `take_over`, replace a holder that has been gone from Serf for 5 seconds and whose agent does not
        answer, unless a lease, pin, pause or drain protects it. That holder may only be partitioned, so use
        `hold` for work that must never overlap. Raises BadInput if `slot` is given too.

        The default `timeout_s` is 15, or 30 with `take_over`.
        """
        if timeout_s is None:
            timeout_s = TAKE_OVER_TIMEOUT_S if take_over else DEFAULT_TIMEOUT_S
        if take_over and slot:
            raise BadInput("an election cannot have both slot and take_over", hint="use hold(role, slot=...)")
        elect = partial(
            elect_node,
            retry=wait,
            quorum_func=self.quorum_func,
            slot=slot,
            reason=reason,
            take_over=take_over,
        )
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

        Raises RoleUnfilled if the role is vacant already, and Pinned if it is pinned.
        """

        def recall(session: Session, name: str, *, deadline: Deadline) -> Outcome:
            operation = partial(session.recall, holder=holder, term=term, reason=reason)
            return unless_pinned(session, operation)(name, deadline=deadline, retry=wait)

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
        force: bool | None = None,
        wait_for_jobs: bool = False,
        until_up: bool = False,
    ) -> Election:
        """Give `role` to the node `to` in one step. `holder` and `term` are guards, as in a recall.

        Succeeds too if `to` holds the role already. Raises RoleUnfilled if the role is vacant, Drained if
        `to` is drained, Pinned if the role is pinned, and BadInput if Serf does not show `to` alive.

        If the work would run nowhere, because `to` does not stand by for it, `force=False` raises BadInput
        as `polity transfer` does, and `force=True` transfers the role. The default refuses for a service of
        `polity service add`. Any other role moves with a warning in the log, as its program may start later.

        If `to` does not start a service, another standby takes over. A running `--with` job of the service is
        interrupted and named in the log, unless `wait_for_jobs` is set. With `until_up`, the result is ready
        once the service has been up on `to` for 5 s. Both waits count towards `timeout_s`, so raise that.
        StillWorking is raised if the time runs out or the service fails on `to`.
        """
        request = TransferRequest(
            to,
            holder,
            term,
            reason,
            force,
            wait_for_jobs,
            until_up,
            refuse_drained=True,
            standby_wait_s=self._backend.standby_wait_s,
        )

        def transfer(session: Session, name: str, *, deadline: Deadline) -> Outcome:
            work = Transfer(request)
            report = partial(self.log.info, "waiting: %s")
            patience = RetryLoop(
                partial(self._session, session.stop), deadline, session.stop, report, retry=wait
            )
            if wait_for_jobs:
                outcome = work.attempt_after_jobs(patience, name)
            else:
                outcome = work.attempt(session, name, deadline=deadline, retry=wait)
            self._warn(work.warnings)
            if until_up and outcome.verdict in (Verdict.TRANSFERRED, Verdict.HELD):
                self._warn([work.await_service(patience, outcome).doubt])
            return outcome

        return self._start(Purpose.TRANSFER, transfer, role, timeout_s)

    def forget(
        self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, wait: bool = False, reason: str = ""
    ) -> Election:
        """Remove a vacant `role` from the lists. If the name is used again, its terms continue to rise.

        Raises GuardFailed if a node holds the role, Pinned if it is pinned, and RoleUnfilled if there is no
        such role.
        """
        forget = partial(self._backend.forget, retry=wait, reason=reason)
        return self._start(Purpose.FORGET, forget, role, timeout_s)

    def query_log(
        self, role: str, *, limit: int = TENURES, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> list[HistoryEntry]:
        """The latest tenures of `role` from a quorum, the newest first; empty if the role never had a holder.

        Each entry has `term`, `holder` (None if vacant), `at` (Unix time by the voters' clocks), `slot` and
        `reason`.
        """
        if not isinstance(limit, int):
            raise BadInput(f"limit must be a whole number, not {limit!r}")
        with self._session() as session:
            return session.tenures(role, limit=limit, fills_gaps=True, deadline=Deadline(timeout_s))

    def query_role(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> str | None:
        """The name of the node that holds `role`, decided by a quorum; None if it is vacant or paused."""
        tenure = self.tenure(role, timeout_s=timeout_s)
        return None if tenure.is_paused else tenure.holder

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
        return roles_in(tenures)

    def waiters(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> list[str]:
        """The live nodes on which a block or a run waits for `role`, each once, the next holder first.

        This is what one voter knows, so it may lag by a moment, or by minutes after a waiter was killed.
        """
        deadline = Deadline(timeout_s)
        with self._session() as session:
            name = session.name_of(check_role(role), deadline=deadline)
            view = read_queue_view(session, name, deadline)
        if name not in view.queues:
            raise NoQuorum(
                f"no voter returned the queue of waiters for {role}",
                hint="see `polity voters`; voters of earlier versions keep no queue",
            )
        return waiting(view, name)

    def status(self) -> Work:
        """What `polity status` shows: the `problems`, and the state of all `services` and `jobs`.

        Work is not being done if the result's `level` is "error". Raises the errors of a query.
        """
        with self._session():
            return self._backend.status()

    def drain(
        self,
        node: str | None = None,
        *,
        reason: str = "",
        force: bool = False,
        keep: Hold | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> list[str]:
        """Move all work off `node`, by default this node, until `undrain`. Returns the roles that moved.

        Blocks like `polity drain`, until the node may be switched off. With `force`, jobs and roles without
        a standby are stopped too. The hold `keep` stays, such as a lock for reboots around this call. Raises
        StillWorking if the drain is not complete in time.
        """
        work = Drain(node, reason, force=force)
        if keep is not None:
            work.kept = keep.role, keep.term
        work.run(self._patience(timeout_s))
        self._warn(work.doubts)
        return work.moved

    def undrain(
        self, node: str | None = None, *, reason: str = "", timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> bool:
        """Let `node`, by default this node, take roles again. Returns whether it was drained."""
        with self._session() as session:
            return undrain(session, node, reason, Deadline(timeout_s))[1]

    def pause(
        self, role: str, *, reason: str = "", force: bool = False, timeout_s: float = TIMEOUT_S
    ) -> None:
        """Let nothing work under `role` until `resume`. Blocks like `polity pause`, until its work has ended.

        It stops a service, and a lock that has waiters. With `force` it also stops other work, instead of
        waiting for it, and pauses a role that no node has held yet.
        Raises RoleUnfilled for such a role otherwise, and StillWorking if the work has not ended in time.
        """
        work = Pause(role, 1, reason, force=force)
        work.run(self._patience(timeout_s))
        self._warn(work.warnings)

    def resume(self, role: str, *, reason: str = "", timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """End the pause of `role`. Returns whether it was paused. Raises Pinned if it was pinned since."""
        with self._session() as session:
            return resume(session, role, reason, Deadline(timeout_s))[1]

    def _warn(self, warnings: Iterable[str]) -> None:
        for text in filter(None, warnings):
            self.log.warning("%s", text)

    def _patience(self, timeout_s: float) -> RetryLoop:
        return RetryLoop(
            self._session, Deadline(timeout_s), self._closed, partial(self.log.info, "waiting: %s")
        )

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
        if self._closed.is_set() and not self._backend.has_callers_serf:  # the client would connect again
            raise SerfUnreachable("this Polity is closed", hint="make a new one with Polity()")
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

        @library_words()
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

    def _forget_threads(self) -> None:
        """After a fork. The child neither votes nor watches, and has none of its parent's operations."""
        for feed in self._feeds:
            feed.abandon()
        self._running, self._feeds, self._voter = set(), set(), None

    def _start_voting(self, events: Iterable[Event] | None = None) -> None:
        self._voter = self._backend.vote(events, self._closed, lambda: self.log)


def _text(path: str | os.PathLike[str] | None) -> str | None:
    return None if path is None else os.fspath(path)


def _after_fork() -> None:
    for polity in list(_polities.values()):
        polity._forget_threads()


_polities: WeakValueDictionary[int, Polity] = WeakValueDictionary()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
