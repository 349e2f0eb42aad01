"""The process of a tie's own unit, which stands by, holds the role and runs the members.

`supervisor.py` is the loop, and `rules/` makes its decisions. These observe and act for it:

- `role_keeper.py` has the role, and `custody.py` the work lock. `errands.py` runs their calls to the voters.
- `timers.py` sets what ends the work if this process fails, and `checks.py` runs the health checks.
- `storage_keeper.py` takes and checks the storage of `--fence disk`.
- `control.py` takes orders, and `succession.py` hands over to a new program.
- `publisher.py` says what the supervisor does.
"""
