"""The limits within which Serf's member list is evidence that a holder is gone."""

SETTLE_S = 5.0
"""How long Serf must show a live quorum before its member list is trusted.

A Serf agent that has just joined may report nodes as failed only because it has not heard from them yet.
"""
MAX_BLIND_S = 4.5
"""The longest gap between two observations of a holder.

In a shorter gap, its node cannot have come back and failed again, because Serf needs five seconds to call a
node failed.
"""
