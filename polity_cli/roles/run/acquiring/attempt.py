"""Defines what the steps work with: the parts of a run, and the session of one attempt."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.gate import Caller
from polity_cli.core.operations.rescue_wait import RescueWatch
from polity_cli.errors import PolityError
from polity_cli.roles.run.acquiring.candidacy import Candidacy
from polity_cli.roles.run.acquiring.local_lock import LocalLock
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.releasing.release import Releaser
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.slots.catch_up import CatchUpCheck
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.stages import RunProgress
from polity_cli.roles.run.takeover import first_lease_s
from polity_cli.roles.run.waiting.eligibility import EligibilityChecks
from polity_cli.roles.run.waiting.head_start import HeadStart
from polity_cli.roles.run.waiting.seat_choice import SeatChooser
from polity_cli.roles.run.waiting.waiter import Waiter
from polity_cli.roles.run.work import RunWork


class RunParts(NamedTuple):
    """The objects that last for the whole run. `spec` is as the caller gave it, without a chosen seat."""

    spec: RunSpec
    work: RunWork
    client: Client
    frontend: Frontend
    reporter: Reporter
    rescues: RescueWatch
    progress: RunProgress
    waiter: Waiter
    checks: EligibilityChecks
    catch_up: CatchUpCheck
    chooser: SeatChooser
    local_lock: LocalLock
    candidacy: Candidacy
    releaser: Releaser

    @staticmethod
    def of(
        spec: RunSpec,
        work: RunWork,
        client: Client,
        frontend: Frontend,
        reporter: Reporter,
        rescues: RescueWatch,
        is_nested: Callable[[], bool],
    ) -> RunParts:
        """Create the parts of a new run."""
        progress = RunProgress(spec.role)
        waiter = Waiter(spec, client, frontend)
        checks = EligibilityChecks(spec, work, client, frontend, reporter, waiter, is_nested)
        catch_up = CatchUpCheck(spec)
        head_start = HeadStart(spec, client, frontend.stop, waiter.limit)
        return RunParts(
            spec,
            work,
            client,
            frontend,
            reporter,
            rescues,
            progress,
            waiter,
            checks,
            catch_up,
            SeatChooser(spec, frontend, reporter, waiter, checks, catch_up, head_start),
            LocalLock(frontend, waiter.limit),
            Candidacy(frontend),
            Releaser(spec, frontend, reporter, progress),
        )

    @property
    def why_waiting(self) -> PolityError | None:
        """The reason why the run has not acquired the role yet, if known. Any thread may read this."""
        return self.waiter.why if self.progress.held is None else None


class Attempt:
    """One try to acquire the role, with its turns at the local gate (`core/operations/gate.py`).

    A candidate keeps its turn until the role is confirmed, because the runs that lost are waiting for the
    slot to be marked as used. If it has to wait for earlier work, it takes a short turn for each query
    instead, so that it does not block other commands on this node.
    """

    def __init__(self, run: RunParts, session: Session, settings: Settings, gate: ExitStack) -> None:
        self.run = run
        self.session = session
        self.settings = settings
        self.has_candidate_turn = False
        self._gate = gate

    def begin_candidate_turn(self) -> None:
        """Queue for a turn that lasts until `end_candidate_turn`, or until the caller closes `gate`."""
        self._gate.enter_context(self.run.waiter.limit.admitted(self.session, Caller.CANDIDATE))
        self.has_candidate_turn = True

    def end_candidate_turn(self) -> None:
        self.has_candidate_turn = False
        self._gate.close()

    def turn(self, held: HeldRole) -> AbstractContextManager[None]:
        """Queue for a turn if necessary, but briefly: other runs take over if the first lease is late."""
        if self.has_candidate_turn:
            return nullcontext()
        bounds = held.spec.bounds
        wait_s = min(bounds.slack_s, first_lease_s(bounds) / 3)
        return held.admitted(self.session, held.spec.query_timeout_s, wait_s)
