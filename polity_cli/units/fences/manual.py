"""`--fence manual`: no other node starts until the silent one is back, or a person unblocks the role."""

from polity_cli.units.fences.interface import Fencing


class ManualFence(Fencing):
    lapses = False
