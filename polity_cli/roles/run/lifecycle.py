"""Implements the lifecycle of a run. The order of its steps guarantees that two holders never overlap.

1. Lock the role locally, so that this node runs only one command per role at a time.
2. Win the role in a new term that belongs to this run alone, or take it over. Release it again if a quorum
   then reports that the node is drained or the role is paused.
3. Wait until the previous command, on this or another node, has stopped (`handover.py`).
4. Record a lease, and have a quorum confirm the role (`held_role.py`).
5. Start the work, and stop it if a quorum no longer confirms the role (`holder.py`).
6. Release the role.

Each step takes the result of the previous one (`stages.py`). `attempt_steps` is the only way through steps 1
to 4, and `Run.execute` continues with steps 5 and 6.

A run that loses the role before step 5 starts over. With `--wait`, it also retries after a lost election or a
loss of quorum, once it is next in the queue (`waiting/`). If the role has several seats, each attempt goes
through these steps for one seat, which is an ordinary role (`core/operations/seats.py`).

Whenever this process might hold the role, the role is recorded in the run file (`run_locks.py`). This lets
`polity agent` or the next run release it if the process is killed.

Terminals and signals are handled by `Frontend` and `RunWork`, not here.
"""

from collections.abc import Callable
from contextlib import ExitStack, suppress
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.client.silent_voter import slow_agent_cause
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.direct_reads import not_waiting_for_agent
from polity_cli.core.operations.rescue_wait import RescueWatch, recognising_rescues
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import PolityError
from polity_cli.roles.run.acquiring.attempt import Attempt, RunParts
from polity_cli.roles.run.acquiring.earlier_work import wait_for_earlier_work
from polity_cli.roles.run.acquiring.first_lease import confirm
from polity_cli.roles.run.acquiring.permission import check_permitted
from polity_cli.roles.run.acquiring.retry import may_retry, prepare_retry, unlock
from polity_cli.roles.run.acquiring.winning import resume, win
from polity_cli.roles.run.frontend import Frontend, not_started
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.releasing import abandoned_roles
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.roles.run.stages import Confirmed, Permitted
from polity_cli.roles.run.waiting.reload import LastGoodSettings
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger


def attempt_steps(attempt: Attempt) -> Confirmed | None:
    """Perform steps 1 to 4. Returns None if no seat is due, or the role was lost. Raises PolityError."""
    run, session, settings = attempt.run, attempt.session, attempt.settings
    if run.progress.stage is not None:  # an earlier attempt has won the role, and then failed
        won = resume(attempt, run.progress.stage)
    else:
        seat = run.chooser.choose(session, settings, run.progress)
        if seat is None:
            return None
        run.work.check_may_request(session, seat.spec)
        locked = run.local_lock.acquire(session, seat, settings)  # step 1
        won = win(attempt, locked)  # step 2
    if won is None:
        return None
    with not_waiting_for_agent(session):  # other runs take over if the first lease is late
        permitted = won if isinstance(won, Permitted) else check_permitted(attempt, won)
        free = wait_for_earlier_work(attempt, permitted)  # step 3
        return confirm(attempt, free)  # step 4


def _attempt_options(run: RunParts) -> SessionOptions:
    """Return the options of the session for the run's next attempt."""
    return SessionOptions(
        waits_for_agent=not run.spec.is_service and run.progress.stage is None,
        # The caller of a block does not wait for a request that is under way.
        caller_deadline_s=run.waiter.limit.deadline_s if run.spec.is_block else inf,
    )


class Run:
    """One run, from the wait for its role to the release.

    `polity run` calls `execute`. The library and the supervisor perform step 5 themselves: they call
    `acquire`, then `release` or `abandon`, and finally `close`.

    `load_settings` refreshes the client's settings before each attempt (`waiting/reload.py`). A `reporter`
    passed by the caller is not closed with the run. The runs of one slot share `rescues`. `is_nested` returns
    whether the run is inside another block of this process that is still valid.
    """

    def __init__(
        self,
        spec: RunSpec,
        work: RunWork,
        client: Client,
        frontend: Frontend,
        load_settings: Callable[[], Settings] | None = None,
        reporter: Reporter | None = None,
        rescues: RescueWatch | None = None,
        is_nested: Callable[[], bool] = lambda: False,
    ) -> None:
        self.spec = spec
        self.node = ""
        """The name of this node, once the run has reached Serf."""
        self.uses_hooks = False
        self.has_started = False
        self._slow_agent: str | None = None
        self._session: Session | None = None
        """The session of the attempt that is under way."""
        self._settings = LastGoodSettings(client, load_settings, frontend) if load_settings else None
        self._owns_reporter = reporter is None
        self._parts = RunParts.of(
            spec,
            work,
            client,
            frontend,
            reporter or Reporter(client, spec),
            rescues or RescueWatch(),
            is_nested,
        )

    def execute(self) -> Ended:
        """Acquire the role, run the work, and release the role. Raises PolityError."""
        try:
            confirmed = self.acquire()  # steps 1 to 4
            self._parts.releaser.before_work(confirmed)
        except BaseException:
            self._parts.work.dismiss()
            self._parts.releaser.release_unused()
            raise
        self.has_started = True
        ended = self._parts.work.run(confirmed)  # step 5
        self.release(confirmed, ended)  # step 6
        self._parts.work.close()
        self._stop_reporting()
        return ended

    def acquire(self) -> Confirmed:
        """Repeat `attempt_steps` until the role is confirmed, if the run may retry. Raises PolityError."""
        run = self._parts
        try:
            while not run.frontend.stop.is_set():
                try:
                    if confirmed := self._attempt():
                        return confirmed
                    unlock(run)
                except PolityError as error:
                    if not may_retry(run, error, has_reached_serf=bool(self.node)):
                        logger.debug("%s: giving up: %s", run.progress.seat, error)
                        raise
                    logger.debug("%s: will retry: %s", run.progress.seat, error)
                    prepare_retry(run, error)
                run.waiter.sleep(has_role=self.held is not None)
            raise not_started()
        except BaseException as error:
            run.work.dismiss()
            if isinstance(error, PolityError | KeyboardInterrupt):
                run.chooser.withdraw(run.client)
            raise
        finally:
            run.waiter.close()

    def inherit(self, confirmed: Confirmed) -> None:
        """Continue with a role that this process acquired before it called exec, instead of `acquire`."""
        self._parts.local_lock.current = confirmed.lock

    def release(self, held: HeldRole, ended: Ended) -> None:
        """Release the role after the work has ended, unless the run is to keep it."""
        self._parts.releaser.after_work(held, ended)

    def abandon(self) -> None:
        """Undo a partial or complete `acquire`, in a process that continues without running the work."""
        self._parts.releaser.release_unused()
        if self.held is not None or self.lock is None or self.lock.read() is None:
            return
        # An election has an unknown outcome. Unless the run was stopped, the voters are unreachable, so try
        # only briefly. The agent or the hook retries later.
        limit_s = QUERY_TIMEOUT_S if self._parts.frontend.stop.is_set() else ANSWER_S
        with suppress(PolityError), self._parts.client.session(limit_s=limit_s) as session:
            abandoned_roles.clear(session, self.lock, Deadline(limit_s))

    def close(self) -> None:
        """Release the local lock, in a process that keeps running after the work."""
        self._parts.local_lock.close()
        self._stop_reporting()

    def close_inherited(self) -> None:
        """Close a child's copies of the run's descriptors after a fork."""
        if self.lock is not None:
            self.lock.close_inherited()
        self._parts.reporter.close_inherited()
        self._parts.waiter.close()

    @property
    def lock(self) -> RunLock | None:
        """The node-local lock on the role, once this run has acquired it."""
        return self._parts.local_lock.current

    @property
    def held(self) -> HeldRole | None:
        """The role, from the moment when it is won. That alone does not allow any work to start."""
        return self._parts.progress.held

    @property
    def is_free(self) -> bool:
        """Whether the role is won and all earlier commands are known to have ended."""
        return self._parts.progress.is_free

    @property
    def was_released(self) -> bool:
        """Whether the run has released the latest term that it won."""
        return self._parts.progress.was_released

    @property
    def why_waiting(self) -> PolityError | None:
        """The reason why the run has not acquired the role yet, if known. Any thread may read this."""
        return self._parts.why_waiting

    @property
    def slow_agent(self) -> str | None:
        """How the local agent has delayed the latest attempt, if it has. Any thread may read this."""
        session = self._session
        return self._slow_agent if session is None else slow_agent_cause(session)

    def _attempt(self) -> Confirmed | None:
        """Perform `attempt_steps` with a new session and the current settings."""
        run = self._parts
        if self._settings is not None:
            self._settings.reload(has_worked=bool(self.node))
        settings = run.client.settings
        with (
            run.frontend.session(run.client, self.spec.timeout_s, _attempt_options(run)) as session,
            recognising_rescues(session, was_waiting=run.waiter.why is not None),
            run.rescues.observing(session),
            run.waiter.attempt_scope,
            ExitStack() as gate,
        ):
            self.node = session.node
            self.uses_hooks = not session.has_agent
            self._session, self._slow_agent = session, None
            try:
                return attempt_steps(Attempt(run, session, settings, gate))
            except PolityError:
                self._slow_agent = slow_agent_cause(session)
                raise
            finally:
                self._session = None

    def _stop_reporting(self) -> None:
        if self._owns_reporter:
            self._parts.reporter.close()
