"""The units that each simulated machine has, and how their programs behave."""

from typing import NamedTuple

from tests.proofs.simulator.systemd import Mount

REQUIRED = "broker.service"
"""A member requires this unit, which is no member itself."""
APPENDED = "extra.service"
WITH_SESSION = "app.service"
STACK = "shop.service"
TEXTS = {
    "data.mount": "[Mount]\nWhere=/data\nTimeoutSec=20",
    "logs.mount": "[Mount]\nWhere=/logs\nTimeoutSec=20",
    "db.service": "[Service]\nType=notify\nTimeoutStartSec=20\nTimeoutStopSec=20",
    "web.service": f"[Unit]\nRequires={REQUIRED}\nAfter={REQUIRED}\n[Service]\nTimeoutStopSec=20",
    APPENDED: "[Service]\nType=notify\nTimeoutStartSec=20\nTimeoutStopSec=20",
    REQUIRED: "[Service]",
    WITH_SESSION: "[Service]\nTimeoutStopSec=20",
    STACK: "[Service]\nType=oneshot\nRemainAfterExit=yes\nTimeoutStopSec=20",
}


class Habits(NamedTuple):
    """How long each member takes. A service is active for `warm_up_s` before it passes a check."""

    start_s: float = 0.001
    stop_s: float = 0.001
    warm_up_s: float = 0.0

    def apply_to(self, unit):
        unit.start_s = self.start_s
        unit.stop_s = self.stop_s
        unit.fails_to_start = False
        if not isinstance(unit, Mount):
            unit.warm_up_s = self.warm_up_s
            unit.is_unhealthy = False


def is_present(unit):
    """Whether the unit could write to a disk now."""
    if isinstance(unit, Mount):
        return unit.is_mounted or not unit.is_down
    return bool(unit.main_pid)
