"""What a supervisor does next. These rules are pure: no clock, chance, input or output.

`decide.py` turns a `RuleState` and the `Facts` into a `Decision`, with one function for each mode: in
`idle.py` before a term, in `working.py` during one, and in `ending.py` after one.
They keep the work on one node:

1. No member is here, and the role is won. Win the work lock, and check the role again.
2. Arm the fence or take the storage, and set systemd's watchdog. Only then allow the first unit to start.
3. When the role or the lock is lost, or a member fails: stop the members in reverse order.
4. Check that each member is gone. Until then keep the lock, and keep trying.
5. Disarm, which needs no quorum. Then give back the lock, and the role.

So while a quorum confirms the lock, a stop may take as long as it needs, and resets nothing if it fails.
"""
