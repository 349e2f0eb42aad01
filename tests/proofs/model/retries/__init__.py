"""A model of `polity run --retries`, without time and without shipped code.

An operation on the role's register is one step (S3), and the hand-over is taken for granted (T1). Any run may
die between two steps, and any tenure may be recalled for a failure at any moment, rightly or not. A reason
may be missing, and the log may show a use of a slot that only a minority has accepted.

    A1    at most 1+N commands start for a slot
    A2    none starts after a success was recorded
    T1    no two run at once

`tests/proofs/simulation/runs/retries.py` plants the same bugs in the shipped code.
"""
