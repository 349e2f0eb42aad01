"""One simulated block of Python, with the shipped `Run` and `Confirmer`. `Hold` itself needs real threads."""

from __future__ import annotations

from typing import TYPE_CHECKING

from polity_cli.client.client import Client
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.confirmer import Confirmer
from polity_cli.run.frontend import Frontend
from polity_cli.run.lifecycle import Ended, Run, Work
from polity_cli.system.stop import Stop
from tests.judges.runs import Event
from tests.simulation.runs.call import Call

if TYPE_CHECKING:
    from polity_cli.cli.options import Options
    from polity_cli.run.held_role import HeldRole
    from polity_cli.run.job import Job


class Block(Call):
    """It has no watchdog, and ends with its process. It does no more work once its lease forbids that."""

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self._stop = Stop()
        self._held: HeldRole | None = None
        self._lost = ""
        self._valid_until_s = 0.0
        """By the true clock."""

    @property
    def is_working(self) -> bool:
        return self._held is not None

    def may_work(self) -> bool:
        """As `Validity.may_work`."""
        return self._held is not None and self._environment.net.now_s < self._last_s(self._held)

    @property
    def is_stopped(self) -> bool:
        return self._stop.is_set()

    def stop(self) -> None:
        self._stop.set()
        self.process.wake()

    def _execute(self, job: Job, options: Options) -> int:
        with Client(self._environment.settings(self.plan.node)) as client:
            run = self._run = Run(job._replace(argv=(), is_block=True), Work(), client, Frontend(self._stop))
            try:
                held = run.acquire()
            except PolityError as error:
                self._environment.say(str(error))
                run.abandon()
                return error.exit_code
            run.release(held, self._work(held))
        return 0

    def _work(self, held: HeldRole) -> Ended:
        net = self._environment.net
        self._extend(held, held.confirmed_s)
        if net.now_s >= self._valid_until_s:
            return Ended(0, unstarted="its confirmation is too old")

        def on_answer(asked_s: float, answer: Tenure | PolityError) -> None:
            if isinstance(answer, Tenure) and not held.is_held_in(answer):
                self._lost = f"the term is {answer.term}"
                self.process.wake()
            elif isinstance(answer, Tenure) and net.now_s < self._valid_until_s and not self._lost:
                self._extend(held, asked_s)

        confirmer = Confirmer(held, on_answer)
        confirmer.start()
        self._held, ends_s = held, net.now_s + self.plan.seconds
        self._record(held, "start")
        while net.now_s < min(ends_s, self._valid_until_s) and not (self._lost or self._stop.is_set()):
            self.process.sleep_until(min(ends_s, self._valid_until_s))
        confirmer.stop()
        if net.now_s >= self._valid_until_s:
            self._lost = "no quorum has confirmed it for too long"
        ends_s = min(ends_s, net.now_s + self.plan.obeys_s, self._last_s(held))
        while net.now_s < ends_s:
            self.process.sleep_until(ends_s)
        self._end()
        return Ended(0, lost=self._lost)

    def _extend(self, held: HeldRole, asked_s: float) -> None:
        machines, node = self._environment.machines, self.plan.node
        until_s = machines.booted_s[node] + (asked_s + held.job.bounds.grace_s) / machines.rate(node)
        self._valid_until_s = max(self._valid_until_s, until_s)

    def _last_s(self, held: HeldRole) -> float:
        return self._valid_until_s + held.job.bounds.kill_grace_s / self._environment.machines.rate(held.node)

    def _end(self) -> None:
        """A block on a paused node has done nothing since."""
        if (held := self._held) is not None:
            self._held, at_s = None, min(self._environment.net.now_s, self._last_s(held))
            self._note(
                Event("end", held.job.role, held.tenure.term, held.node, self.name, at_s, held.job.slot)
            )

    def _check_end(self) -> None:
        self._end()
        super()._check_end()
