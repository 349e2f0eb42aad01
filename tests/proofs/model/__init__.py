"""Model checkers: they reach every state that the shipped code can reach with a few operations, and check
each.

    operations/       operations in one voter list
    reconfiguration/  operations while the voter list changes
    rescues/          terms across two rescues, with voter changes and `forget` in between
    takeover/         a timed model of the take-over by lease, which `scripts/prove` runs
    retries/          a model of `polity run --retries`
    drains/           a model of simultaneous drains beside a run
    heartbeats/            a timed model of the leases that agents renew in memory
    search            breadth-first search, for all of them
    ids               ids of operations, and the orders in which ballots can be
    ways              Serf queries and direct connections
    interning         numbers in place of large values
    parallel          several cases at once

Operations are explored two at a time (three with `--full`) among three or four voters, and among five with
`--full` or once all have voted. Each operation has one ballot, in every order of these ballots. Operations on
one role reach the same states by Serf and by direct connections. Changes of the voter list do not: they have
lists in pages, batches of roles, replies that lack some roles, and roles that are carried over early.

`python -m tests.proofs.model [CASE...] [--full]` runs them.
"""
