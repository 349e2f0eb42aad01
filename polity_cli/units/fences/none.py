"""`--fence none`: another node starts when the lease has ended, and trusts that the work has stopped."""

from polity_cli.units.fences.interface import Fencing


class NoFence(Fencing):
    """Has all the defaults."""
