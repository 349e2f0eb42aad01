"""`polity service`: addresses, mounts and services that are on a node only while it holds their role.

A *tie* binds these *members* to a role. Start with `tie.py`, which says what systemd guarantees. Each room
imports only from those below it:

- `setup/` is what the commands do, such as `add` and `remove`.
- `supervisor/` is the process that stands by for the role, and holds it.
- `guards/` gives the files that keep a member from starting without the role, and inspects and repairs them.
- `storage/` has the disks below the mounts refuse all nodes but the holder, for `--fence disk`.
- `members/` watches the members, stops them, and proves that they are gone.
- `fences/` lets another node start while the holder is silent. `watchdog_owner.py` belongs to it, and stays
  here because installed units name it.
- `tie.py` and `definition.py` are the names and the record of a tie. By `job_lock.py`, a job shows the
  supervisor that it runs.
"""
