"""One simulated call of `polity run`: its process and its watchdog, which share the lock of the run."""

import os
from functools import partial
from signal import SIGTERM
from typing import TYPE_CHECKING

from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs.execution import execute
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import CommandSpec, RunSpec, Slot, slot_name
from tests.proofs.checkers.runs import Event
from tests.proofs.simulation.runs.command import FakeRunner, FakeWatchdog
from tests.proofs.simulation.runs.process import Process, current

if TYPE_CHECKING:
    from collections.abc import Callable

    from polity_cli.roles.run.held_role import HeldRole
    from polity_cli.system.clock import Deadline
    from tests.proofs.simulation.runs.environment import Environment
    from tests.proofs.simulation.runs.plan import RunPlan, Stall


class Stalls:
    """The stalls that are still ahead of the program `name`."""

    def __init__(self, environment: Environment, name: str, stalls: tuple[Stall, ...]) -> None:
        self._environment = environment
        self._name = name
        self._stalls = list(stalls)

    def __call__(self, method: str, deadline: Deadline | None, *, is_after: bool) -> None:
        """Sleep if the plan has a stall here. The time limit of the step does not count that time."""
        for stall in self._stalls:
            is_here = (stall.method, stall.is_after) == (method, is_after)
            if is_here and stall.from_s <= self._environment.net.now_s:
                self._stalls.remove(stall)
                where = "after" if is_after else "before"
                self._environment.log_event(self._name, f"stalls for {stall.seconds:g} s {where} `{method}`")
                if deadline is not None:
                    deadline.at_s += stall.seconds
                current().sleep(stall.seconds)
                return


class Call:
    """One `polity run`. It passes events of its command to `note`, and calls `when_over` when all of it has
    ended."""

    def __init__(
        self,
        environment: Environment,
        plan: RunPlan,
        name: str,
        note: Callable[[Event], None],
        when_over: Callable[[Call], None],
    ) -> None:
        self.plan = plan
        self.name = name
        self.runner: FakeRunner | None = None
        self._environment = environment
        self._note = note
        self._when_over = when_over
        options = Options(
            plan.timeout_s,
            plan.wait,
            False,
            False,
            Location(
                rpc_addr=environment.address(plan.node),
                state_dir=environment.container(name) if plan.in_container else environment.folder,
                config=os.devnull,
            ),
        )
        command = CommandSpec((name,), options.location.args(), changes_user=plan.changes_user)
        spec = RunSpec(plan.role, command, plan.bounds, Slot(plan.slot) if plan.slot else None)
        spec = spec._replace(timeout_s=plan.timeout_s, wait=plan.wait, keep=plan.keep)
        spec = spec._replace(takes_over=plan.takes_over, wait_for_s=plan.wait_for_s, seats=plan.seats)
        spec = spec._replace(health=plan.health, max_runtime_s=plan.max_runtime_s)
        spec = spec._replace(releases_on_success=plan.releases_on_success)
        spec = spec._replace(takes_over_by_default=plan.takes_over_by_default)
        spec = spec._replace(is_service=plan.is_service, forbids_take_over=plan.forbids_take_over)
        self.stall = Stalls(environment, name, plan.stalls)
        self._run = None
        self._signal = 0

        def work():
            environment.exit_codes[name] = self._execute(spec, options)

        self.process = Process(environment.net, name, plan.node, work, self._check_end)

    def _execute(self, spec: RunSpec, options: Options) -> int:
        return execute(spec, options, conflict_exit_code=self.plan.conflict_exit_code)

    def make_run(self, *arguments, **options):
        """Make the shipped run, and keep it for signals and for its lock."""
        self._run = Run(*arguments, **options)
        self._interruption = arguments[3].interruption
        if self._signal:
            self.stop()
        return self._run

    @property
    def watchdog(self) -> FakeWatchdog | None:
        return None if self.runner is None else self.runner.watchdog

    @property
    def is_working(self) -> bool:
        return self.watchdog is not None and self.watchdog.is_running

    @property
    def is_stopped(self) -> bool:
        return bool(self._signal)

    @property
    def is_over(self) -> bool:
        return self.process.is_over and (self.watchdog is None or self.watchdog.process.is_over)

    def make_runner(self, held: HeldRole, link) -> FakeRunner:
        """Make the runner of its command."""
        self.runner = FakeRunner(held, self.plan.node, link, self._environment, self._make_watchdog)
        return self.runner

    def stop(self) -> None:
        """Send it a TERM, which it passes on to its command."""
        self._signal = SIGTERM
        if self._run is not None:
            self._interruption.signal = SIGTERM
            self._interruption.set()
        if self.watchdog is not None:
            self.watchdog.obey("signal")
            self.runner.unstick()

    def stop_waiting(self) -> None:
        if self.watchdog is None and not self.is_over:
            self._environment.log_event(self.name, "took too long to start its command, and is stopped")
            self.stop()

    def kill(self) -> None:
        """Kill the runner. Its watchdog ends the command and gives the role back."""
        self.process.kill()
        if self.watchdog is not None:
            self.watchdog.obey("orphan")

    def kill_with_watchdog(self) -> None:
        if self.watchdog is not None:
            self.watchdog.kill()
        self.kill()

    def _make_watchdog(self, held: HeldRole) -> FakeWatchdog:
        return FakeWatchdog(self._environment, held, self.plan, partial(self._record, held), self._check_end)

    def _record(self, held: HeldRole, kind: str) -> None:
        now_s = self._environment.net.now_s
        self._note(
            Event(
                kind, held.spec.role, held.tenure.term, held.node, self.name, now_s, slot_name(held.spec.slot)
            )
        )

    def _check_end(self) -> None:
        lock = self._run and self._run.lock
        if self.is_over:
            if lock is not None:
                lock.close()
            self._when_over(self)
