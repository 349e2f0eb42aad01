"""Process 1 of one boot: it has the units, the clock and the signals."""

import shlex
from collections.abc import Callable, Mapping, Sequence
from itertools import count
from math import inf

from polity_cli.errors import Unfit
from polity_cli.system.systemd_signals import Signal, SignalKind
from tests.proofs.simulator.systemd import systemctl
from tests.proofs.simulator.systemd.jobs import Job, Jobs
from tests.proofs.simulator.systemd.mount import Mount
from tests.proofs.simulator.systemd.service import Service
from tests.proofs.simulator.systemd.settings import Settings
from tests.proofs.simulator.systemd.transaction import Refused
from tests.proofs.simulator.systemd.unit import INVERSES, Unit

_FIRST_PID = 2**22 + 1
"""Above the kernel's limit, so that a signal which escapes a simulation hits no process."""


def _never_wait(is_done: Callable[[], bool]) -> None:
    assert is_done(), "a call without --no-block needs `wait_until`"


class Systemd:
    """`now` stands for `time.monotonic`. `wait_until` blocks a caller of `run` until its jobs have ended."""

    def __init__(
        self,
        now: Callable[[], float],
        call_at: Callable[[float, Callable[[], None]], object],
        exists: Callable[[str], bool],
        wait_until: Callable[[Callable[[], bool]], object] = _never_wait,
    ) -> None:
        self.now = now
        self.exists = exists
        self.wait_until = wait_until
        self.units: dict[str, Unit] = {}
        self.mounts: list[Mount] = []
        self.jobs = Jobs(self)
        self.on_change: list[Callable[[Unit], object]] = []
        self.subscribers: list[Callable[[Signal], object]] = []
        self.is_connected = True
        """While this is False, signals are lost."""
        self._call_at = call_at
        self._is_on = True
        self._is_settling = False
        self._unannounced: dict[str, Unit] = {}
        self._pids = count(_FIRST_PID)
        self._latest_us = 0

    def add_service(self, name: str, *texts: str) -> Service:
        """Load a service from its file and its drop-ins."""
        service = Service(self, name, texts)
        self.units[name] = service
        self.reload()
        return service

    def add_mount(self, name: str, *texts: str) -> Mount:
        """Load a mount from its file and its drop-ins."""
        mount = Mount(self, name, texts)
        self.units[name] = mount
        self.mounts.append(mount)
        self.reload()
        return mount

    def reload(self, new_texts: Mapping[str, Sequence[str]] | None = None) -> None:
        """Replace all texts of some units. A relation to a unit that the model lacks is ignored."""
        for name, texts in (new_texts or {}).items():
            self.units[name].settings = Settings(texts)
        for unit in self.units.values():
            unit.relations.clear()
        for unit in self.units.values():
            self._add_relations(unit)
        self.publish(Signal(SignalKind.RELOADED))

    def run(self, *words: str, timeout_s: float | None = None) -> str:
        """Run `systemctl`, which is the first word, and return its output. Raises Unfit."""
        assert words[0] == "systemctl", words
        self.settle()
        try:
            return systemctl.answer(self, systemctl.Request.of(words[1:]))
        except Refused as error:
            raise Unfit(f"`{shlex.join(words)}` failed: {error}") from None

    def submit(self, *words: str) -> list[Job]:
        """Queue jobs without waiting, as in `submit("stop", "web.service")`. Raises Unfit."""
        self.settle()
        try:
            return systemctl.submit(self, systemctl.Request.of(words))
        except Refused as error:
            raise Unfit(str(error)) from None

    def subscribe(self, on_signal: Callable[[Signal], object]) -> None:
        self.subscribers.append(on_signal)

    def is_mount_point(self, path: str) -> bool:
        return any(mount.is_mounted and mount.where == path for mount in self.mounts)

    def power_off(self) -> None:
        """Let no timer and no job run any more."""
        self._is_on = False

    # For units and jobs

    def new_pid(self) -> int:
        return next(self._pids)

    def timestamp_us(self) -> int:
        """Return a later time at each call. Virtual time stands still between a cause and its effect."""
        self._latest_us = max(self._latest_us, int(self.now() * 1e6)) + 1
        return self._latest_us

    def call_later(self, delay_s: float, act: Callable[[], object]) -> None:
        def act_if_on() -> None:
            if self._is_on:
                act()

        if delay_s < inf:
            self._call_at(self.now() + delay_s, act_if_on)

    def note_change(self, unit: Unit) -> None:
        self.announce(unit)
        for hook in self.on_change:
            hook(unit)

    def announce(self, unit: Unit) -> None:
        """Have the jobs looked at, and the unit's signals sent, once the current event is over."""
        if not self._unannounced:
            self.call_later(0, self.settle)
        self._unannounced[unit.name] = unit

    def publish(self, signal: Signal) -> None:
        if self.is_connected:
            for on_signal in self.subscribers:
                on_signal(signal)

    def settle(self) -> None:
        """Run all jobs that can run now, and send the signals."""
        if self._is_settling or not self._unannounced:
            return
        self._is_settling = True
        try:
            while self._is_on and self.jobs.step():
                pass
        finally:
            self._is_settling = False
        changed = self._unannounced
        self._unannounced = {}
        for unit in changed.values():
            self._send_signals(unit)

    def _send_signals(self, unit: Unit) -> None:
        if isinstance(unit, Service):
            self.publish(Signal(SignalKind.MAIN_PID, unit.name, unit.main_pid.to_bytes(4, "little")))
        job_number = unit.job.number if unit.job else 0
        state = f"{unit.sub_state} {job_number} {max(unit.times_us.values())}"
        self.publish(Signal(SignalKind.UNIT_STATE, unit.name, state.encode()))

    def _add_relations(self, unit: Unit) -> None:
        for relation in INVERSES:
            for name in unit.settings.words(relation):
                if name in self.units:
                    _relate(unit, relation, self.units[name])
        for path in unit.needed_paths():
            for mount in self.mounts:
                if f"{path}/".startswith(f"{mount.where}/"):
                    _relate(unit, "Requires", mount)
                    _relate(unit, "After", mount)


def _relate(unit: Unit, relation: str, other: Unit) -> None:
    if other is not unit and other not in unit.relations[relation]:
        unit.relations[relation].append(other)
        other.relations[INVERSES[relation]].append(unit)
