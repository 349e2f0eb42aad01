"""A timed model of the take-over by lease. Unlike the other checkers, it runs no shipped code.

    rules    the states, and the steps between them
    space    the five promises, checked in every state
    cases    the cases that must keep the promises, and for each planted bug a case that finds it

The other checkers show that a role's register is atomic, so here it is one record.
`tests/proofs/simulation/runs/` plants the same bugs in the shipped code.
"""
