"""Simulates the watchdog and the command of a run, for the shipped runner.

The shipped code asks a quorum and drives the holder (`roles/run/holding/runner.py`). The simulated watchdog
keeps the deadline like the real one (`roles/run/process/watchdog.py`), and continues while its node is
paused. It gives the role back by the shipped command with the arguments that the runner gave it.
"""

import signal
from math import inf
from typing import TYPE_CHECKING

from polity_cli.cli.roles.resign import resign
from polity_cli.roles.run.holder import HolderOrder
from polity_cli.roles.run.holding.runner import Runner
from polity_cli.roles.run.process.watchdog import note_runner_death
from polity_cli.roles.run.process.watchdog_link import assignment_of
from polity_cli.roles.run.run_locks import showing_command
from polity_cli.roles.run.work import Ended
from tests.proofs.simulation.runs.process import Process, current

if TYPE_CHECKING:
    from collections.abc import Callable

    from polity_cli.roles.run.held_role import HeldRole
    from tests.proofs.simulation.runs.environment import Environment
    from tests.proofs.simulation.runs.plan import RunPlan


class FakeWatchdog:
    """Calls `record` when the command starts and when it has ended."""

    def __init__(
        self,
        environment: Environment,
        held: HeldRole,
        plan: RunPlan,
        record: Callable[[str], None],
        when_over: Callable[[], object],
    ) -> None:
        self._net = environment.net
        self._held = held
        self._rate = environment.machines.rate(plan.node)
        self._booted_s = environment.machines.booted_s[plan.node]
        self.plan = plan
        self._record = record
        self._deadline_s = 0.0
        self._runner = current()
        self._orders: set[str] = set()
        self.is_running = False
        self.events: list[str] = []
        self.process = Process(
            environment.net, f"watchdog of {current().name}", "", self._serve, when_over, plan.node
        )

    def command(self) -> tuple[str, int, float]:
        """The role, the term, and the time until which the command may run without another confirmation."""
        job = self._held.spec
        return job.role, self._held.tenure.term, self._deadline_s + job.bounds.kill_grace_s / self._rate

    def obey(self, order: str, until_s: str = "") -> None:
        if order == "until":
            self._deadline_s = self._booted_s + float(until_s) / self._rate
        if order == "end" and self.is_running:
            self._report("ending")
        self._orders.add(order)
        self.process.wake()

    def kill(self) -> None:
        """The kernel kills the command with it."""
        self._end()
        self.process.kill()
        self._runner.wake()

    def _serve(self) -> None:
        self._await({"go", "done", "orphan"})
        if "go" in self._orders and "orphan" not in self._orders:
            with showing_command(self._held.lock.name, self._held.tenure.term):
                self._run()
        self._await({"done", "orphan"})
        if "done" not in self._orders:
            held = self._held
            assignment = assignment_of(held.spec, held.node, held.lock)
            if note_runner_death(assignment):
                resign.main(assignment.release_command(str(held.tenure.term))[5:], standalone_mode=False)

    def _run(self) -> None:
        if self._net.now_s >= self._deadline_s:
            self._report("late")
            return
        self.is_running = True
        self._record("start")
        self._report("started 1")
        ends_s = self._net.now_s + self.plan.seconds
        if self.plan.is_unkillable:
            self._net.call_at(ends_s, lambda _: self._record("end"))
        is_asked = self._await({"stop", "end", "orphan", "signal"}, lambda: min(ends_s, self._deadline_s))
        if self._net.now_s < ends_s:
            if not is_asked:
                self._report("stopping")
            killed_s = (
                min(self._net.now_s, self._deadline_s) + self._held.spec.bounds.kill_grace_s / self._rate
            )
            if self.plan.is_unkillable:
                self._await(set(), lambda: killed_s)
                self._report("survivors")
                self._end()
                return
            ends_s = min(killed_s, self._net.now_s + self.plan.obeys_s, ends_s)
            self._await(set(), lambda: ends_s)
        self._end()

    def _end(self) -> None:
        if self.is_running:
            self.is_running = False
            if not self.plan.is_unkillable:
                self._record("end")
            self._report("ended")

    def _report(self, event: str) -> None:
        self.events.append(event)
        self._runner.wake()

    def _await(self, orders: set[str], until_s: Callable[[], float] = lambda: inf) -> bool:
        """Sleep until one of these orders has come, or until that time, which may change meanwhile."""
        while not self._orders & orders and self._net.now_s < until_s():
            self.process.sleep_until(until_s())
        return bool(self._orders & orders)


class FakeLink:
    """Replaces `WatchdogLink`. The simulated watchdog begins with its first order: before, it only waits."""

    watchdog: FakeWatchdog | None = None

    def prepare(self, *_: object) -> None:
        pass

    dismiss = prepare

    def order(self, line: str) -> None:
        assert self.watchdog is not None
        self.watchdog.obey(*line.split())

    def close(self) -> None:
        self.order("done")


class FakeRunner(Runner):
    """The shipped runner, without its pipes and signals. `make_watchdog` starts the simulated watchdog."""

    def __init__(
        self,
        held: HeldRole,
        node: str,
        link: FakeLink,
        environment: Environment,
        make_watchdog: Callable[[HeldRole], FakeWatchdog],
    ) -> None:
        self._link = link
        super().__init__(held, link)
        self._environment = environment
        self._node = node
        self._make_watchdog = make_watchdog
        self.watchdog: FakeWatchdog | None = None
        self._process = current()
        self._may_stick = True
        self._is_stuck = False

    def start(self, cancelled_by: Callable[[], int]) -> None:
        self.watchdog = self._link.watchdog = self._make_watchdog(self._held)
        if cancelled_by():
            self._ended = Ended(128 + signal.SIGTERM, unstarted="interrupted")
            return
        self._order(f"until {self._holder.deadline_s}")
        self._order("go")
        self._renewals.confirmer.start()

    def wait(self) -> Ended:
        machines, plan = self._environment.machines, self.watchdog.plan
        clock = machines.boottime_s
        started_s = clock()
        check_s = started_s + plan.health.interval_s if plan.health else inf
        while self._ended is None:
            while self._may_stick and clock() >= started_s + plan.stuck_after_s:
                self._is_stuck = True
                machines.sleep(inf)
            self._is_stuck = False
            self._read_reports()
            if clock() >= check_s:
                self._holder.on_checks(["sick" if clock() >= started_s + plan.sick_after_s else ""], clock())
                check_s = clock() + plan.health.interval_s
            if self._ended is None:
                wake_s = min(self._holder.wake_s, check_s) if self._obey() is HolderOrder.GO_ON else inf
                machines.sleep(0 if self.watchdog.events else wake_s - clock())
        self._renewals.confirmer.stop()
        return self._ended

    def unstick(self) -> None:
        self._may_stick = False
        if self._is_stuck:
            self._wake_up()

    def _wake_up(self) -> None:
        self._process.wake()

    def _read_reports(self) -> None:
        """Take the events of the simulated watchdog."""
        while self.watchdog.events:
            if (event := self.watchdog.events.pop(0)) == "ended":
                event += f" {signal.SIGTERM if self._holder.lost else 0:d}"
            self._handle_event(*event.split())
        if self.watchdog.process.is_over:
            self._lose("the watchdog of its command was killed")
            self._ended = Ended(128 + signal.SIGKILL, self._holder.lost, may_run_on=True)
