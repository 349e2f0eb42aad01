"""A timed model of the leases that agents renew in memory. Like `takeover/`, it runs no shipped code.

    rules    the states, and the steps between them
    space    the two promises, checked in every state
    cases    the cases that must keep the promises, and for each planted bug a case that finds it

`tests/core/voter/test_heartbeats.py` checks that the shipped voter takes the steps of this model.
"""
