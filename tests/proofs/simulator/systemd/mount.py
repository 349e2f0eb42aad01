"""A mount unit and its entry in the kernel's table, after systemd's mount.c."""

import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, ClassVar

from tests.proofs.simulator.systemd.unit import DEFAULT_TIMEOUT_S, MOMENT_S, Unit

if TYPE_CHECKING:
    from tests.proofs.simulator.systemd.manager import Systemd


class Mount(Unit):
    ACTIVE_STATES: ClassVar = {
        "dead": "inactive",
        "mounting": "activating",
        "mounted": "active",
        "unmounting": "deactivating",
        "unmounting-sigterm": "deactivating",
        "failed": "failed",
    }

    def __init__(self, systemd: Systemd, name: str, texts: Sequence[str]) -> None:
        super().__init__(systemd, name, texts)
        self.is_busy = False
        self.is_mounted = False

    @property
    def where(self) -> str:
        return self.settings.last("Where")

    def mount_by_hand(self) -> None:
        """Run `mount`, which no condition prevents."""
        self.is_mounted = True
        if self.is_down:
            self._begin_run()
            self._enter("mounted")
        else:
            self._systemd.note_change(self)

    def unmount_by_hand(self, *, is_lazy: bool = False) -> bool:
        """Run `umount`. Returns whether that has worked."""
        if not self.is_mounted or (self._is_in_use() and not is_lazy):
            return False
        for inner in self._inner_mounts():
            inner.unmount_by_hand(is_lazy=True)
        self.is_mounted = False
        if self.is_active:
            self._go_down()
        else:
            self._systemd.note_change(self)
        return True

    def start(self) -> None:
        self._begin_run()
        self._enter("mounting")
        self._run_program(self.start_s, self._end_mount)

    def stop(self) -> None:
        if self.sub_state == "mounting":
            self._kill_program("signal")
        elif self.is_active:
            self._enter("unmounting")
            self._run_program(self.stop_s, self._end_umount)

    def needed_paths(self) -> list[str]:
        return [*super().needed_paths(), os.path.dirname(self.where)]

    def properties(self) -> dict[str, str]:
        return super().properties() | {"Where": self.where, "Type": self.settings.last("Type")}

    def _inner_mounts(self) -> list[Mount]:
        return [other for other in self._systemd.mounts if other.where.startswith(f"{self.where}/")]

    def _is_in_use(self) -> bool:
        return self.is_busy or any(inner.is_mounted for inner in self._inner_mounts())

    def _begin_run(self) -> None:
        self.result = "success"
        self.starts += 1

    def _run_program(self, duration_s: float, on_end: Callable[[], None]) -> None:
        timeout_s = self.settings.seconds("TimeoutSec", DEFAULT_TIMEOUT_S)
        if duration_s < timeout_s:
            self._after(duration_s, on_end)
        else:
            self._after(timeout_s, lambda: self._kill_program("timeout"))

    def _kill_program(self, result: str) -> None:
        self._note_result(result)
        self._enter("unmounting-sigterm")
        self._after(MOMENT_S, self._follow_kernel)

    def _end_mount(self) -> None:
        if self.fails_to_start:
            self._note_result("exit-code")
        else:
            self.is_mounted = True
        self._follow_kernel()

    def _end_umount(self) -> None:
        if self._is_in_use():
            self._note_result("exit-code")
        else:
            self.is_mounted = False
        self._follow_kernel()

    def _follow_kernel(self) -> None:
        if self.is_mounted:
            self._enter("mounted")
        else:
            self._go_down()
