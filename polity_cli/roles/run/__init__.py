"""Acquires a role, runs something while holding it, and releases it.

`polity run`, scheduled jobs, service supervisors and the library's `hold` all use this package. Start with
`lifecycle.py` for the sequence of steps, and `holder.py` for the rule that prevents split brain.

The subpackages follow the steps: `waiting/` comes before step 1, `acquiring/` has steps 1 to 4, `holding/`
and `process/` have step 5, and `releasing/` has step 6. `slots/` adds the rules for jobs. The modules at this
level are shared by several steps, or with other packages.

The modules share these terms:

- A *run* is one pass through that sequence, from waiting for the role to releasing it.
- The *work* is what the role protects: a command, a managed service, or a *block* of Python code inside `with
  polity.hold(...)`.
- A *tenure* is the state of a role during one term: its holder, or the fact that it is vacant.
- A *seat* is one of the N roles behind `--max N`. A *slot* is one scheduled time of a job.
- A *waiter* is a run that is queued for a role, and its *place* is its entry in the queue.
- The *grace period* is how long the work may continue without confirmation from a quorum.
- A role is *marked as released* if its holder confirmed that the work had stopped when it gave up the role.
  Without that flag, the next holder may have to wait for the lease to expire.
"""
