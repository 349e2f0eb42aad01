"""What the commands of `polity service` do to a tie.

In `add`, `admission.py` refuses a line, `plan.py` chooses the way that stops the least, `install.py` acts,
and `outcome.py` waits.
"""
