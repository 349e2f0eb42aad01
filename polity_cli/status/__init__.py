"""What runs where, and whether that is right: for `polity status`, the page, the metrics and notifications.

`status.py` asks the voters, `survey.py` gathers the facts about each role, and `judge.py` turns them into the
verdict of `work.py`. `kinds.py` says how to add a kind of problem.
"""
