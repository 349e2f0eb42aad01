"""Model checkers: they reach every state that the shipped code can reach with a few operations, and check
each.

    operations/       operations in one electorate
    reconfiguration/  operations while the electorate changes
    search            breadth-first search, for both
    ids               ids of operations, and the orders in which ballots can be
    ways              Serf queries and direct connections, for both
    interning         numbers in place of large values
    parallel          several cases at once

`python -m tests.model [CASE...] [--full]` runs them.
"""
