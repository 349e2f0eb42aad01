"""`--fence disk` on a disk that DRBD mirrors. DRBD copies the blocks, and polity says which half may work.

`rules.py` decides, from what `drbd.py` sees and from the voters' mark (`marks.py`). `storage.py` and
`keeper.py` follow the rules in the supervisor, and `handler.py` when DRBD asks. `identity.py` and
`peer.py` find out which disk each node has. `configuration.py` reads DRBD's settings, and `resources.py`
checks them. `findings.py` describes the state for people, and `nfs.py` silences the kernel's NFS server.
"""
