"""The storage below the mounts of a tie with `--fence disk`, which lets only the holder write.

`interface.py` says what polity asks of a kind of storage, and `registry.py` chooses the kind. `devices.py`
finds the disks. `shared.py` is a disk that all nodes reach: `reservations.py` has its rules, and `scsi.py`
its commands. `mirror/` is a disk that DRBD mirrors.
"""
