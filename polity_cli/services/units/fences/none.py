"""Implements `--fence none`: once the lease expires, another node assumes that the service has stopped."""

from polity_cli.services.units.fences.interface import Fencing


class NoFence(Fencing):
    """A fence that keeps the default behaviour of `Fencing`, and does nothing on the node."""
