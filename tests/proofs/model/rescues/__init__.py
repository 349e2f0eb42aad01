"""Checks the horizon of a rescue through voter changes, `forget` and another rescue, on the shipped rules.

    cases    the sequences of commands
    voters   ledgers as values, and the messages of one command
    space    the steps, and the properties H1 to H3

The search tries every voter as the one that misses a command, every one or two survivors of a rescue, and
every message at which a command can be killed. Commands run one after the other on one role, and no message
arrives late. `reconfiguration/` covers concurrent commands under a horizon, and `simulation/rescues.py`
covers concurrent rescues.
"""
