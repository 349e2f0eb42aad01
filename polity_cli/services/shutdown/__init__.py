"""Keeps the quorum until services have stopped, when several nodes shut down together.

1. An agent announces the shutdown of its machine in its report. Its standbys withdraw (`coordinator.py`).
2. When systemd stops the agent, it asks the other voters. If those that stay are a quorum, it exits at once.
   In a reboot, it also counts the voters that have not reached this step yet.
3. Otherwise it keeps voting, asks all supervisors to stop their services, and waits for them (`rules.py`).

A voter announces before it asks, so two voters never count on each other to stay. Requests expire unless they
are repeated, so a crash or a cancelled shutdown leaves nothing to clean up. Nothing here extends a lease:
mutual exclusion does not depend on this package.
"""
