"""Plays scenarios against the model."""

import heapq
from collections.abc import Callable
from functools import partial
from itertools import count

from tests.proofs.simulator.systemd import Systemd
from tests.proofs.simulator.systemd.comparison.cast import Cast
from tests.proofs.simulator.systemd.comparison.stage import Stage
from tests.proofs.simulator.systemd.unit import MOMENT_S

_STEP_S = 2.0
"""Longer than the supervisor's RestartSec=."""
_HOLD_S = 40.0
"""Longer than all steps of a scenario, and shorter than systemd's default time-outs."""


class ModelStage(Stage):
    def __init__(self, cast: Cast) -> None:
        super().__init__(cast)
        self._now_s = 1.0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = count()
        self._files = set(cast.permits)
        self.systemd = Systemd(lambda: self._now_s, self._call_at, self._files.__contains__, self._wait_until)
        self.units = {}
        for part, name in cast.names.items():
            add = self.systemd.add_mount if part == "disk" else self.systemd.add_service
            self.units[part] = add(name, *cast.texts(part))
        self.units["supervisor"].stop_post = partial(self.systemd.call_later, MOMENT_S)

    def run(self, *words: str) -> str:
        return self.systemd.run(*words)

    def play(self, step: str) -> None:
        super().play(step)
        self.advance(_STEP_S)

    def act(self, action: str, part: str) -> None:
        unit = self.units[part]
        match action:
            case "hold-start":
                unit.start_s = _HOLD_S
            case "hold-stop":
                unit.stop_s = _HOLD_S
            case "release":
                unit.start_s = MOMENT_S
                unit.stop_s = MOMENT_S
                self.advance(_HOLD_S)
            case "break":
                unit.fails_to_start = True
            case "exit":
                unit.exit(0)
            case "miss-watchdog":
                unit.notify("WATCHDOG_USEC=1000")
            case "forbid":
                self._files.remove(self.cast.service.permit)
            case "occupy":
                unit.is_busy = True
            case "vacate":
                unit.is_busy = False
            case "mount":
                unit.mount_by_hand()
            case "umount":
                unit.unmount_by_hand(is_lazy=True)
            case _:
                raise ValueError(action)

    def advance(self, duration_s: float) -> None:
        end_s = self._now_s + duration_s
        self._wait_until(lambda: not self._events or self._events[0][0] > end_s)
        self._now_s = end_s

    def _wait_until(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            self._now_s, _, act = heapq.heappop(self._events)
            act()

    def _call_at(self, at_s: float, act: Callable[[], None]) -> None:
        heapq.heappush(self._events, (at_s, next(self._numbers), act))
