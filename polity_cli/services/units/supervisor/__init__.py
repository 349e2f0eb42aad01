"""Implements the supervisor, the process that waits for a service's role and then runs its resources.

`supervisor.py` is the main loop, and `rules/` makes its decisions. The other modules observe and act:

- `role_keeper.py` manages the role, and `work_lock_manager.py` the work lock. `background_tasks.py` runs
  their calls to the voters in the background.
- `timers.py` sets the timers that stop the service if this process fails, and `checks.py` runs the health
  checks.
- `storage_keeper.py` acquires and monitors the storage for `--fence disk`.
- `control.py` receives requests (`orders`) from local commands, and `reload.py` hands over to a new
  program on a reload.
- `publisher.py` reports the supervisor's state.
"""
