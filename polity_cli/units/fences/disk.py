"""Implements `--fence disk`: the work lock expires with its lease, and the storage rejects the old holder."""

from polity_cli.units.fences.interface import Fencing


class DiskFence(Fencing):
    """Has no timer. Storage may hang, so its part is in `storage/`, and runs in a thread."""
