"""Implements `--fence disk` for DRBD. DRBD replicates the blocks, and polity decides which node may write.

In this package, a *replica* is one node's copy of the data, and the *mark* is the voters' record of which
replicas are up to date.

`rules.py` makes the decisions from the DRBD state (`drbd.py`) and the mark (`marks.py`). `storage.py` and
`keeper.py` apply them in the supervisor, and `handler.py` applies them when DRBD calls its fence-peer
handler. `identity.py` and `peer.py` identify each node's disk. `configuration.py` reads DRBD's settings, and
`resources.py` validates them. `findings.py` describes the state for operators, and `nfs.py` disconnects the
kernel's NFS server.
"""
