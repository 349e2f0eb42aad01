"""The addresses, mounts and services of a tie: how they are observed, started, stopped and proved gone.

A supervisor reaches them through `group.py`. `starts.py` and `judge.py` are the pure rules for a snapshot.
`members.py` looks at them, and `removal.py` has the order of a stop. Both leave to `kinds/` what is
particular to a service, a container or a mount.

Addresses are no kind. They have no unit, no drop-in and no place in the line: `address_keeper.py` sets them
before the first unit, gives them the lifetime of the work lock, and removes them after the last unit.
"""
