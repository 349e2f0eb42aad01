"""Defines how long to observe or wait for a holder before its role goes to another node."""

SETTLE_S = 5.0
"""How long Serf must show a live quorum before its member list is trusted.

A Serf agent that has just joined may report nodes as failed only because it has not heard from them yet.
"""
MAX_BLIND_S = 4.5
"""The longest gap between two observations of a holder.

In a shorter gap, its node cannot have come back and failed again, because Serf needs five seconds to call a
node failed.
"""
HEAD_START_S = 5.0
"""How long the other nodes wait for the node that had a role last, when cron starts them all at once.

It covers the spread of cron's starts and a slow election, and is short compared with a minute.
"""
OBSERVE_EVERY_S = 0.5
"""The polling interval of a waiting candidate. Serf needs ten times as long to call a node failed."""
EARLY_TURNS_S = 0.0, 0.75, 1.0
"""When the first three turns start. They overlap, so that a small cluster does not wait for an idle node."""
LATE_TURN_S = 2.5
"""When the fourth turn starts. By then the first candidate has asked the holder and replaced it."""
TURN_DOUBLING_S = 0.5
"""After that, the number of nodes whose turn has come doubles in this time."""
LAST_TURN_S = 5.0
"""The doubling ends here, so that the checks of all turns fit into the default timeout."""
CROWD_DELAY_S = 4.5
"""In a large cluster, the late turns start this much later, so that even slow first turns finish."""
