"""Monitors, starts and stops the resources (`members`) of a service, and verifies that they have stopped.

The supervisor uses this package through `group.py`. `starts.py` and `unit_verdicts.py` are pure rules over a
snapshot of the units. `resources.py` reads their state, and `removal.py` stops them in order. Both delegate
to `kinds/` whatever is specific to services, containers or mounts.

Virtual IPs are handled separately, because they have no unit, drop-in or position in the start order.
`address_keeper.py` assigns them before the first unit starts, limits their lifetime to that of the work lock,
and removes them after the last unit has stopped.
"""
