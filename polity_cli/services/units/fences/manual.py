"""Implements `--fence manual`: failover waits until the holder is back or an operator unblocks the role."""

from typing import override

from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.fences.interface import Fencing


class ManualFence(Fencing):
    lapses = False

    @override
    def stop_without_quorum(self, role: Bounds) -> str:
        return (
            "the same limits apply. No other node takes over until this one is back, or you unblock the role"
        )
