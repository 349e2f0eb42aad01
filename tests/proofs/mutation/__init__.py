"""Implements `scripts/mutate`, which finds bugs that the quick tests would not notice.

mutmut's operators choose the bugs. Its runner is not used, because that skips properties, collects the tests
again for each mutant, and counts a timeout on a busy machine as a caught bug.
"""
