"""Works out what is running where, and what is wrong.

`polity status`, the status page, the metrics and the notifications all use this package. `status.py` queries
the voters, `survey.py` collects the facts about each role, and `evaluation.py` evaluates them into the result
types of `work.py`. `kinds.py` explains how to add a kind of problem.
"""
