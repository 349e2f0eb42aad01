"""A model of simultaneous drains beside a run and a nested run, without time and without shipped code.

An operation on a register is one step (S3), and a list or a roll call is one step for each register or voter.
A drain may die between any two steps. A node whose drain has succeeded may be switched off at any later time,
and an operator may undrain it while it is off.

    D1    no command runs on a node whose drain has succeeded
    D2    the voters that are not switched off are a quorum

`tests/proofs/simulation/runs/maintenance_bugs.py` plants the same bugs in the shipped code.
"""
