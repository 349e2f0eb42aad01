"""The coordinator of commit 290e780, which leaves forgotten roles behind and raises the horizon instead.

Such coordinators may still run, and their horizons stay in ledgers. The shipped coordinator never raises a
horizon, so without this one the tests of `core/consensus/horizon.py` would pass and check nothing.

Frozen: follow a renamed import, but change no behaviour, not even the known faults.
`tests/proofs/simulation/test_tombstones.py` shows these faults.
"""
