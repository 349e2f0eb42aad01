"""Decides what a supervisor does next. The rules are pure: they use no clock, randomness or I/O.

`decide.py` turns a `RuleState` and the `Facts` into a `Decision`, using one function per mode. These are in
`idle.py` (before a term), `working.py` (during a term) and `ending.py` (after a term).

This sequence prevents split brain:

1. With no resource active, acquire the role. Then acquire the work lock, and check the role again.
2. Arm the fence or acquire the storage, and set systemd's watchdog. Only then let the first unit start.
3. If the role or the lock is lost, or a resource fails, stop the resources in reverse order.
4. Verify that every resource has stopped. Until then, keep the lock and keep trying.
5. Disarm the fence, which needs no quorum. Then release the lock, and finally the role.

As long as a quorum confirms the lock, a slow stop is therefore safe, and a failed stop does not reset the
machine.
"""
