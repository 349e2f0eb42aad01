"""Implements `--fence disk`, with which the storage accepts writes only from the holder.

`interface.py` defines what a kind of storage must provide, and `registry.py` chooses the kind. `devices.py`
finds the disks. `shared.py` handles a disk that all nodes can access, using the rules in `reservations.py`
and the commands in `scsi.py`. `mirror/` handles a disk that DRBD replicates.
"""
