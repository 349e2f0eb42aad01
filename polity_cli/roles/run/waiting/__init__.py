"""Decides when a run requests its role, and which seat. This comes before step 1 of `run/lifecycle.py`.

Start with `seat_choice.py`. Mutual exclusion does not depend on this package: a run that requests a seat at
the wrong time only loses the election.
"""
