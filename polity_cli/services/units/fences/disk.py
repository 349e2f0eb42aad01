"""Implements `--fence disk`: the work lock expires with its lease, and the storage rejects the old holder."""

from polity_cli.services.units.fences.interface import Fencing


class DiskFence(Fencing):
    """The disk fence, which needs no timer.

    Disks may hang, so they are handled in a separate thread, by the code in `storage/`.
    """
