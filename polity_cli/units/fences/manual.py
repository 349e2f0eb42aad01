"""`--fence manual`: no other node starts until the silent one is back, or a person unblocks the role."""

from polity_cli.run.job import Bounds
from polity_cli.units.fences.interface import Fencing


class ManualFence(Fencing):
    lapses = False

    def stop_without_quorum(self, role: Bounds) -> str:
        return (
            "the same limits apply. No other node takes over until this one is back, or you unblock the role"
        )
