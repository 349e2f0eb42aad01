"""One simulated block of Python, with the shipped `Run` and `Holder`. `Hold` itself needs real threads."""

from typing import TYPE_CHECKING

from polity_cli.core.client.client import Client
from polity_cli.errors import PolityError
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.holder import HolderOrder
from polity_cli.roles.run.holding.renewals import Renewals
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import BlockSpec, RunSpec, slot_name
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system.stop import Stop
from tests.proofs.checkers.runs import Event
from tests.proofs.simulation.runs.call import Call

if TYPE_CHECKING:
    from polity_cli.cli.common.options import Options
    from polity_cli.roles.run.held_role import HeldRole


class Block(Call):
    """It has no watchdog, and ends with its process. It does no more work once its lease forbids that."""

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self._stop = Stop()
        self._held: HeldRole | None = None

    @property
    def is_working(self) -> bool:
        return self._held is not None

    def may_work(self) -> bool:
        """As `Validity.may_work`."""
        return self._held is not None and self._environment.net.now_s < self._last_s()

    @property
    def is_stopped(self) -> bool:
        return self._stop.is_set()

    def stop(self) -> None:
        self._stop.set()
        self.process.wake()

    def _execute(self, spec: RunSpec, options: Options) -> int:
        with Client(self._environment.settings(self.plan.node)) as client:
            run = self._run = Run(spec._replace(work=BlockSpec()), RunWork(), client, Frontend(self._stop))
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
        holder = self._holder = held.new_holder()
        self._booted_s = self._environment.machines.booted_s[held.node]
        renewals = Renewals(held, holder, self.process.wake)
        if renewals.step() is not HolderOrder.GO_ON:
            return Ended(0, unstarted=holder.lost)
        holder.on_start(self._environment.machines.boottime_s())
        renewals.confirmer.start()
        self._held, ends_s = held, net.now_s + self.plan.seconds
        self._record(held, "start")
        while renewals.step() is HolderOrder.GO_ON and net.now_s < ends_s and not self._stop.is_set():
            self.process.sleep_until(min(ends_s, self._true_s(holder.wake_s) + 1e-6))
        renewals.confirmer.stop()
        ends_s = min(ends_s, net.now_s + self.plan.obeys_s, self._last_s())
        while net.now_s < ends_s:
            self.process.sleep_until(ends_s)
        self._end()
        return Ended(0, lost=holder.lost)

    def _true_s(self, own_s: float) -> float:
        return self._booted_s + own_s / self._environment.machines.rate(self.plan.node)

    def _last_s(self) -> float:
        return self._true_s(self._holder.covered_until_s)

    def _end(self) -> None:
        """A block on a paused node has done nothing since."""
        if (held := self._held) is not None:
            self._held, at_s = None, min(self._environment.net.now_s, self._last_s())
            slot = slot_name(held.spec.slot)
            self._note(Event("end", held.spec.role, held.tenure.term, held.node, self.name, at_s, slot))

    def _check_end(self) -> None:
        self._end()
        super()._check_end()
