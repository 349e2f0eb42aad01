"""Keeps the old name of `children.py` importable, for programs that pass a `Guard` to `DevNode`."""

from polity_cli.devcluster.children import Children as Guard
from polity_cli.devcluster.children import alive, signal_group, stop_group

__all__ = ["Guard", "alive", "signal_group", "stop_group"]
