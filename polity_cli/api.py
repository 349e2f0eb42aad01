"""Defines `Polity`, the entry point of the Python library.

`docs/guides/library.md` is the guide. Method names such as `run_election` come from the Go package that
polity replaces.
"""

import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from concurrent.futures import wait as wait_for_futures
from contextlib import contextmanager, nullcontext
from functools import cached_property, partial
from math import inf
from types import TracebackType
from typing import Any, ClassVar, Self
from weakref import WeakSet, WeakValueDictionary

from polity_cli.core.client.client import Client
from polity_cli.core.client.explain import error_of
from polity_cli.core.client.session import DEFAULT_OPTIONS, TENURES, Session, SessionOptions
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S, TAKE_OVER_TIMEOUT_S
from polity_cli.core.config.table_warnings import table_warning
from polity_cli.core.consensus.drain_marks import roles_in
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.rollback import rollback_advice
from polity_cli.core.consensus.slot import check_slot
from polity_cli.core.consensus.tenure import Tenure, check_role
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.operations.library_errors import library_errors, rewords_errors
from polity_cli.core.operations.seats import check_seats
from polity_cli.core.operations.user_reasons import split_requester, user_reason, with_requester
from polity_cli.core.transport.subscription import DISCONNECT_TIMEOUT_S
from polity_cli.errors import (
    BadInput,
    ElectionAborted,
    FoundingRefused,
    NoQuorum,
    OutcomeUnknown,
    SerfUnreachable,
)
from polity_cli.library.admission import ADMISSION
from polity_cli.library.backend import Backend, GivenSettings
from polity_cli.library.election import Election, elect_node
from polity_cli.library.hold import Hold, notify_holds_of_close
from polity_cli.library.standby import Held, Standby, close_all
from polity_cli.monitoring.status.work import Work
from polity_cli.monitoring.view.queues import read_queue_view
from polity_cli.monitoring.view.standbys import waiting
from polity_cli.preload import preload
from polity_cli.roles.run.spec import BlockSpec, Bounds, RunSpec, Slot
from polity_cli.roles.watch.iterator import CLOSE_TIMEOUT_S, Feed, Watch
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Event
from polity_cli.services.maintenance.drain import Drain, undrain
from polity_cli.services.maintenance.pause import Pause, resume
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.services.maintenance.retry_loop import TIMEOUT_S, RetryLoop
from polity_cli.services.maintenance.transfer import Transfer, TransferRequest
from polity_cli.system import uwsgi
from polity_cli.system.arguments import checks_types
from polity_cli.system.clock import DAY_S, Deadline
from polity_cli.system.forks import after_fork, check_for_fork
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import await_threads_before_fork, complete, start_thread

preload()

_READ_OPTIONS = SessionOptions(waits_for_agent=True)
_ELECTION_OPTIONS = SessionOptions(waits_for_agent=True, needs_reasons=True)


@rewords_errors
@checks_types
class Polity:
    """A client for leader election and distributed locks on a Serf cluster. It is thread-safe.

    `Polity()` connects on first use, and reconnects when the Serf agent or `polity agent` restarts. Settings
    that you omit come from the environment and the configuration file. It does not vote; use `connect` if
    your program is the voter of its node.

    Any method that contacts the cluster can raise `NoQuorum`, `SerfError` or `Unfit`. A method that changes
    something can also raise `OutcomeUnknown`. Invalid arguments raise `BadInput`.

    Example:
        ```python
        with Polity() as polity:
            tenure = polity.tenure("primary")
            print(tenure.holder, tenure.term)
        ```

    Args:
        serf: An existing connection to use instead of opening one.
        events: The result of `serf.stream`. With it, this object also votes. Stop the stream before `close`,
            so that the voting thread exits immediately.
        rpc_addr: The RPC address of the local Serf agent.
        rpc_auth_file: A file that contains Serf's RPC token.
        namespace: Separates independent polity clusters that share one Serf cluster.
        state_dir: The directory of this node's ledger.
        quorum_func: Maps the number of voters to the votes that this object's elections need. It can raise
            the cluster's quorum, but not lower it.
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
        check_for_fork()
        if serf is None and events is not None:
            raise BadInput(
                "events need the SerfClient that streams them",
                hint="call Polity() without events, or call Polity(serf, events) with the client that "
                "opened the stream: serf = polity_cli.SerfClient.connect()",
            )
        if events is not None:
            uwsgi.check_background_work("a voter", logger.warning)
        if serf is not None and (rpc_addr or rpc_auth_file):
            raise BadInput(
                "a SerfClient has its own address and token", hint="omit rpc_addr and rpc_auth_file"
            )
        given_settings = GivenSettings(
            rpc_addr, _path_string(rpc_auth_file), namespace, _path_string(state_dir)
        )
        self._backend = type(self)._open_backend(given_settings, serf)
        self.log = logger
        self.quorum_func = quorum_func
        self._closed = Stop()
        self._running: set[Election] = set()
        self._feeds: set[Feed] = set()
        self._standbys: WeakSet[Standby] = WeakSet()
        self._voter: threading.Thread | None = None
        self._table_warnings: set[str] = set()
        _instances[id(self)] = self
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
        """Connect immediately, and return a `Polity` that votes for this node until it is closed.

        A background thread answers other nodes from the ledger in `state_dir`. If the thread fails, the error
        is logged and elections continue without this vote. The other arguments are those of `Polity`.

        Args:
            vote: Pass False to connect without voting.
        """
        if vote:
            uwsgi.check_background_work("the voter of Polity.connect(vote=True)", logger.warning)
        polity = cls(
            rpc_addr=rpc_addr,
            rpc_auth_file=rpc_auth_file,
            namespace=namespace,
            state_dir=state_dir,
            quorum_func=quorum_func,
        )
        try:
            polity._client.serf()
            if vote:
                polity._start_voting()
        except BaseException:
            polity._client.close()
            raise
        return polity

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Abort all operations, close all watches and stop voting. Your own `SerfClient` stays open.

        Standbys are closed first, and get 10 seconds to stop. Open holds are notified that they have lost
        their role, and release it when their `with` block exits.

        If the Serf agent is busy, this takes a few seconds, because disconnecting at the wrong moment can
        crash it.
        """
        check_for_fork()
        close_all(self._standbys)
        self._closed.set()
        notify_holds_of_close(self._closed)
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
        await_threads_before_fork()

    @property
    def _client(self) -> Client:
        return self._backend.client

    @property
    @library_errors()
    def serf(self) -> SerfClient:
        """The connection to Serf. It is replaced when Serf restarts, unless you passed it in."""
        return self._client.serf()

    @serf.setter
    def serf(self, serf: SerfClient) -> None:
        self._client.replace_serf(serf)

    @cached_property
    @library_errors()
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
        """Return a distributed lock on `role`, for use in `with` or `async with`, or as a decorator.

        The lock excludes all other holds and `polity run` commands for the role, on every node. Before you
        decorate a function, read `Hold.__call__`.

        Example:
            ```python
            with polity.hold("importer", service=True) as held:
                while held.wait(1):
                    import_next_batch(held.term)
            ```

        Args:
            role: The name of the role.
            wait: True to wait indefinitely, False to try one election, or a timeout in seconds. A timeout
                expires at most a second late, even during an election.
            max: How many holders may run at the same time.
            slot: An occasion, such as a date, for which the block runs only once.
            reason: A comment for the role's log.
            lease_s: How long other nodes wait for an unresponsive holder, like `polity run --lease`.
            check_s: The interval at which the role is confirmed, like `--check`.
            grace_s: How long the hold stays valid without a confirmation, like `--grace`.
            kill_grace_s: How long the block may take to stop after losing the role, like `--kill-grace`.
            take_over: Whether to replace a holder whose lease has expired.
            kill: Have the kernel kill this process if the block is still running after `kill_grace_s`.
            service: Pass True if the block never finishes by itself. A drain or a pause then stops it instead
                of waiting for it, and `polity status` reports the role as down while it has no holder.
        """
        if wait is not True and (wait is None or not wait >= 0):
            raise BadInput(f"wait must be True, False or a number of seconds, not {wait!r}")
        check_seats(role, max, slot)
        if service and slot:
            raise BadInput("a service has no slots", hint="pass either service or slot")
        self._check_table(role)
        spec = RunSpec(
            role,
            BlockSpec(),
            Bounds.of(lease_s, check_s, grace_s, kill_grace_s),
            Slot(check_slot(slot)) if slot else None,
            reason=user_reason(reason),
            wait=bool(wait),
            wait_for_s=inf if isinstance(wait, bool) or not wait else wait,
            takes_over=take_over,
            seats=max,
            is_service=service,
        )
        return self._new_hold(spec, kill=kill)

    def _new_hold(self, spec: RunSpec, *, kill: bool) -> Hold:
        # A decorator comes back here for each call, because a `FakeCluster` may have replaced the backend.
        new_hold = partial(self._new_hold, kill=kill)
        return self._backend.hold(spec, self._closed, kill=kill, log=lambda: self.log, new_hold=new_hold)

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
        """Wait for `role` in the background, and run a service whenever this process holds it.

        Pass either `work`, or both `start` and `stop`. If any of them is a coroutine function, they all run
        in the caller's event loop. The other arguments are those of `hold`.

        Example:
            ```python
            def schedule(held):
                scheduler = make_scheduler()  # a new APScheduler, which has no missed jobs to repeat
                scheduler.start()
                held.wait()
                scheduler.shutdown()  # waits for running jobs

            with polity.standby("scheduler", schedule, kill=True, kill_grace_s=60):
                serve_requests()
            ```

        Args:
            role: The name of the role. `polity status` lists it as a service.
            work: Called with a `Held`, and runs while the role is held. A plain function runs in a thread and
                must return when `held.wait` or `held.valid` is False. A coroutine is cancelled instead.
            start: Starts the service in the background. It receives a `Held` if it requires an argument.
            stop: Stops the service, and must not return until it has stopped.

        Returns:
            The `Standby`. The call returns immediately, even while Serf is down.
        """
        uwsgi.check_background_work(f"the standby for {role}", self.log.warning)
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
        lease_s: int | None = None,
    ) -> Election:
        """Start a leader election for `role`, with this node as the candidate.

        The node is elected, not the process, so the election succeeds in every process on the node that holds
        the role.

        Example:
            ```python
            try:
                polity.run_election("primary").result()
            except LostElection as lost:
                print(f"the leader is {lost.holder}")
            ```

        Args:
            role: The name of the role.
            timeout_s: The time limit. The default is 15 seconds, or 30 with `take_over` or `lease_s`.
            wait: Retry until the time limit if too few voters are alive.
            slot: An occasion such as a date, of 1 to 32 characters. It must sort after all slots that the
                role has used; digits compare as numbers. If this node already holds the role, check the
                result's `slot`.
            reason: A comment of up to 100 bytes, which appears in `query_log`.
            take_over: Replace a holder that has been gone from Serf for 5 seconds and whose agent does not
                answer or has been without Serf for 45 seconds, unless a lease, pin, pause or drain protects
                it. That holder may only be partitioned, so use `hold` for tasks that must never overlap.
                Cannot be combined with `slot`.
            lease_s: Keep the role only while this node repeats the election within this many seconds, and
                replace a holder that has stopped doing so. After a success, no other node's election with
                `lease_s` succeeds for that long. A failing `only_if` prevents the renewal. See
                `polity elect --lease`. Cannot be combined with `slot`.

        Returns:
            A future for the tenure. It raises `LostElection` if another node holds the role or its lease,
            `Busy` if a lock or a job on this node does, `SlotTaken` if the slot has been used, and `NotFit`
            if this node is drained or the role's `only_if` fails. `RoleTaken` catches all of these.
        """
        if lease_s is not None and lease_s > DAY_S:
            raise BadInput(
                f"lease_s can be at most a day, not {lease_s!r}",
                hint="for work that runs less often, use a job, which needs no lease: hold(role, slot=...)",
            )
        lease = 0 if lease_s is None else Bounds.of(lease_s, None, None, None).lease_s
        if timeout_s is None:
            timeout_s = TAKE_OVER_TIMEOUT_S if take_over or lease else DEFAULT_TIMEOUT_S
        if slot and (take_over or lease):
            other = "take_over" if take_over else "lease_s"
            raise BadInput(f"an election cannot have both slot and {other}", hint="use hold(role, slot=...)")
        self._check_table(role)
        request = ElectionRequest(
            role,
            user_reason(reason),
            retry=wait,
            quorum_func=self.quorum_func,
            slot=slot,
        )

        def elect(session: Session, name: str, *, deadline: Deadline) -> Outcome:
            return elect_node(
                session, request._replace(role=name), deadline, take_over=take_over, lease_s=lease
            )

        queues = not (wait or lease)  # an election with a lease may be a renewal
        return self._start(Purpose.ELECT, elect, role, timeout_s, _ELECTION_OPTIONS, queues=queues)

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
        """Remove the current holder of `role`. `timeout_s`, `wait` and `reason` are as in `run_election`.

        Args:
            holder: Recall only if this node holds the role.
            term: Recall only if this is the current term.

        Returns:
            A future for the vacancy. It raises `GuardFailed` if `holder` or `term` does not match, or the
            role is paused, `RoleUnfilled` if it is already vacant, and `Pinned` if it is pinned.
        """

        def recall(session: Session, name: str, *, deadline: Deadline) -> Outcome:
            stored = with_requester(user_reason(reason), session.node)
            operation = partial(session.recall, holder=holder, term=term, keeps_pause=True, reason=stored)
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
        force: bool = False,
        wait_for_jobs: bool = False,
        until_up: bool = False,
    ) -> Election:
        """Move `role` to another node atomically. This also succeeds if that node already holds it.

        If the target fails to start a service, another standby takes over. Arguments that are not listed are
        as in `run_recall_election`. Increase `timeout_s` if you use `wait_for_jobs` or `until_up`.

        Args:
            to: The target node.
            force: Transfer a service, job or lock even if the target is not a standby for it. Nothing then
                runs until its program starts there. Running `--with` jobs are interrupted.
            wait_for_jobs: Wait for running `--with` jobs instead of refusing.
            until_up: Wait until the service has been up on the target for 5 seconds.

        Returns:
            A future for the new tenure. Besides the errors of a recall, it raises `Drained` if the target is
            drained, `BadInput` if the target is not alive or is refused, and `StillWorking` if a `--with`
            job is running, a wait times out or the service fails on the target.
        """
        request = TransferRequest(
            to,
            holder,
            term,
            user_reason(reason),
            force,
            wait_for_jobs,
            until_up,
            refuse_drained=True,
            standby_wait_s=self._backend.standby_wait_s,
        )

        def transfer(session: Session, name: str, *, deadline: Deadline) -> Outcome:
            operation = Transfer(request)
            report = partial(self.log.info, "waiting: %s")
            retry_loop = RetryLoop(
                partial(self._session, session.stop), deadline, session.stop, report, retry=wait
            )
            if wait_for_jobs:
                outcome = operation.attempt_after_jobs(retry_loop, name)
            else:
                outcome = operation.attempt(session, name, deadline=deadline, retry=wait)
            self._warn(operation.warnings)
            if until_up and outcome.verdict in (Verdict.TRANSFERRED, Verdict.HELD):
                self._warn([operation.await_service(retry_loop, outcome).doubt])
            return outcome

        return self._start(Purpose.TRANSFER, transfer, role, timeout_s)

    def forget(
        self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, wait: bool = False, reason: str = ""
    ) -> Election:
        """Remove a vacant role from all lists. If the name is used again, its terms continue to increase.

        The arguments are as in `run_election`.

        Returns:
            A future that raises `GuardFailed` if the role is held, `Pinned` if it is pinned, and
            `RoleUnfilled` if it does not exist.
        """
        forget = partial(self._backend.forget, retry=wait, reason=user_reason(reason))
        return self._start(Purpose.FORGET, forget, role, timeout_s, queues=not wait)

    def query_log(
        self, role: str, *, limit: int = TENURES, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> list[HistoryEntry]:
        """Return up to `limit` entries of a role's history, newest first, as read from a quorum.

        The list is empty if the role has never had a holder.
        """
        if not isinstance(limit, int):
            raise BadInput(f"limit must be a whole number, not {limit!r}")
        with self._query(timeout_s) as (session, deadline):
            log = session.tenures(role, limit=limit, fills_gaps=True, deadline=deadline)
        return [entry._replace(reason=split_requester(entry.reason)[0]) for entry in log]

    def query_role(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> str | None:
        """Ask a quorum which node holds `role`. Returns its name, or None if the role is vacant or paused."""
        tenure = self.tenure(role, timeout_s=timeout_s)
        return None if tenure.is_paused else tenure.holder

    def tenure(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> Tenure:
        """Ask a quorum for the current holder and term of `role`. Use the term as a fencing token."""
        with self._query(timeout_s) as (session, deadline):
            _, outcome = session.who_is_meant(role, deadline=deadline)
            error = error_of((Purpose.QUERY, role), outcome, session.voter_list())
        if error is not None:
            raise error
        assert outcome.tenure is not None
        return outcome.tenure

    def roles(self, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> dict[str, Tenure]:
        """Return the tenure of every role, held or vacant, sorted by name in byte order.

        A quorum confirms each tenure, but the result is not an atomic snapshot.
        """
        with self._query(timeout_s) as (session, deadline):
            tenures = session.holders(deadline=deadline)
        return roles_in(tenures)

    def waiters(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> list[str]:
        """Return the live nodes that are waiting for `role`, each once, starting with the next holder.

        A waiting process that was killed can stay in the list for up to 90 seconds.
        """
        with self._query(timeout_s) as (session, deadline):
            name = session.name_of(check_role(role), deadline=deadline)
            view = read_queue_view(session, name, deadline)
        if name not in view.queues:
            raise NoQuorum(
                f"no voter returned the queue of waiters for {role}",
                hint="see `polity voters`",
            )
        return waiting(view, name)

    def status(self) -> Work:
        """Return the problems, services and jobs that `polity status` shows.

        The result's `level` is "error" if a service or job is not running as it should.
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
        """Move all roles off a node until `undrain`, and wait until it is safe to switch the node off.

        Args:
            node: The node to drain. The default is this node.
            reason: A comment for `polity status`.
            force: Also stop running jobs and locks, and services that have no standby. Do not wait for the
                lease of an election.
            keep: A hold to leave in place, for example a reboot lock around this call.
            timeout_s: The time limit.

        Returns:
            The roles that were moved.

        Raises:
            StillWorking: The drain did not finish in time.
        """
        operation = Drain(node, user_reason(reason), force=force)
        if keep is not None:
            operation.kept = keep.role, keep.term
        operation.run(self._retry_loop(timeout_s))
        self._warn(operation.doubts)
        return operation.moved

    def undrain(
        self, node: str | None = None, *, reason: str = "", timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> bool:
        """Let `node`, by default this node, take roles again. Returns whether it was drained."""
        with self._session() as session:
            return undrain(session, node, user_reason(reason), Deadline(timeout_s))[1]

    def pause(
        self,
        role: str,
        *,
        reason: str = "",
        force: bool = False,
        wait_for_jobs: bool = False,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        """Stop the service or job of `role` on all nodes until `resume`, and wait until it has stopped.

        A service is stopped immediately. A job or lock is allowed to finish, and the pause goes before its
        waiters.

        Args:
            role: The name of the role.
            reason: A comment for `polity status`.
            force: Stop everything immediately, and accept a role that has never been held.
            wait_for_jobs: Wait for a service's running `--with` jobs instead of refusing.
            timeout_s: The time limit.

        Raises:
            RoleUnfilled: The role has never been held.
            StillWorking: A `--with` job is running, or the work did not stop in time. The hint says if the
                role stays paused.
        """
        operation = Pause(role, 1, user_reason(reason), force=force, wait_for_jobs=wait_for_jobs)
        operation.run(self._retry_loop(timeout_s), self._client)
        self._warn(operation.warnings)

    def resume(self, role: str, *, reason: str = "", timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Resume a paused role, and return whether it was paused.

        Raises:
            Pinned: The role was pinned during the pause.
        """
        with self._session() as session:
            return resume(session, role, user_reason(reason), Deadline(timeout_s))[1]

    def _check_table(self, role: str) -> None:
        """Warn once if a [roles.NAME] table that seems to be meant for `role` does not apply."""
        warning = table_warning(self._client.settings, role)
        if warning and warning not in self._table_warnings:
            self._table_warnings.add(warning)
            self._warn([warning])

    def _warn(self, warnings: Iterable[str]) -> None:
        for text in filter(None, warnings):
            self.log.warning("%s", text)

    def _retry_loop(self, timeout_s: float) -> RetryLoop:
        return RetryLoop(
            self._session, Deadline(timeout_s), self._closed, partial(self.log.info, "waiting: %s")
        )

    def watch(self, *roles: str, since: Mapping[str, int] | None = None, every_s: float = 15.0) -> Watch:
        """Return an iterator over the current state of roles and each later change, for `for` or `async for`.

        A quorum confirms each change. Changes of a role arrive in term order, and none is skipped while the
        voters still have it in their logs. Without a quorum or Serf, the watch logs a warning and retries. It
        uses one thread, and stops when it or this object is closed.

        Example:
            ```python
            for change in polity.watch("primary"):
                print(change.term, change.holder)
            ```

        Args:
            *roles: The roles to watch. The default is all roles.
            since: The last term that you have handled for each role. The watch resumes after it.
            every_s: How often to poll a quorum, in addition to notifications from the local agent or ledger.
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
    def _session(
        self, stop: Stop | None = None, options: SessionOptions = _READ_OPTIONS
    ) -> Iterator[Session]:
        if self._closed.is_set() and not self._backend.has_callers_serf:  # the client would connect again
            raise SerfUnreachable("this Polity is closed", hint="make a new one with Polity()")
        with self._client.session(stop, options=options) as session:
            try:
                yield session
            finally:
                if session.rolled_back:
                    self.log.warning("%s", rollback_advice(session.rolled_back))

    @contextmanager
    def _query(self, timeout_s: float) -> Iterator[tuple[Session, Deadline]]:
        with ADMISSION.turn(timeout_s, self._closed) as left_s, self._session() as session:
            yield session, Deadline(left_s)

    def _start(
        self,
        purpose: Purpose,
        operation: Callable[..., Outcome],
        role: str,
        timeout_s: float,
        options: SessionOptions = DEFAULT_OPTIONS,
        *,
        queues: bool = False,
    ) -> Election:
        """Run `operation(session, role, deadline=...)` in a new thread.

        By default it waits neither for a slow agent nor for other operations, because the caller may be
        handing its role over.
        """
        check_for_fork()
        election = Election()
        self._running.add(election)
        election.add_done_callback(self._running.discard)

        @library_errors()
        def run() -> Tenure:
            turn = ADMISSION.turn(timeout_s, election._abort) if queues else nullcontext(timeout_s)
            try:
                with turn as left_s, self._session(election._abort, options) as session:
                    if left_s < timeout_s and election.aborted:
                        raise ElectionAborted("aborted before its turn", may_take_effect=False)
                    deadline = Deadline(left_s)
                    outcome = operation(session, role, deadline=deadline)
                    if other := session.meant_instead(role, outcome, deadline):
                        outcome = operation(session, other, deadline=deadline)
                    error = error_of((purpose, role), outcome, session.voter_list(), session.last_members)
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

    def _reset_after_fork(self) -> None:
        """Reset the state in a forked child, which has none of its parent's voter, watches or operations."""
        for feed in self._feeds:
            feed.abandon()
        self._running, self._feeds, self._voter = set(), set(), None

    def _start_voting(self, events: Iterable[Event] | None = None) -> None:
        self._voter = self._backend.vote(events, self._closed, lambda: self.log)


def _path_string(path: str | os.PathLike[str] | None) -> str | None:
    return None if path is None else os.fspath(path)


def _after_fork() -> None:
    for polity in list(_instances.values()):
        polity._reset_after_fork()


_instances: WeakValueDictionary[int, Polity] = WeakValueDictionary()
after_fork(_after_fork)
