"""Model checkers: they reach every state that the shipped code can reach with a few operations, and check
each.

    operations/       operations in one electorate
    reconfiguration/  operations while the electorate changes
    takeover/         a timed model of the take-over by lease, which `scripts/prove` runs
    search            breadth-first search, for all three
    ids               ids of operations, and the orders in which ballots can be
    ways              Serf queries and direct connections
    interning         numbers in place of large values
    parallel          several cases at once

`python -m tests.model [CASE...] [--full]` runs them.
"""
