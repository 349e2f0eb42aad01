"""Implements `polity service`, which keeps virtual IPs, mounts and services active only on a role's holder.

Start with `managed_service.py`, which explains what systemd guarantees. Identifiers in this package use these
terms:

- A `tie` is a managed service: a role together with its resources on this node.
- Its `members` are those resources, which are systemd units and virtual IPs.
- Its `line` is its definition, stored as the command line of its supervisor.
- The *work lock* is a second role, which a node keeps until all resources are confirmed to have stopped.

Each subpackage imports only from those listed after it:

- `setup/` implements the commands, such as `add` and `remove`.
- `supervisor/` is the process that waits for the role and runs the service while it holds it.
- `guards/` generates, inspects and repairs the files that prevent a unit from starting without the role.
- `storage/` makes the disks reject every node but the holder, for `--fence disk`.
- `members/` monitors and stops the resources, and verifies that they have stopped.
- `fences/` decides when another node may start while the holder is unreachable. `watchdog_owner.py` belongs
  to it, but stays here because installed units refer to its module name.
- `managed_service.py` and `definition.py` define a service's paths and definition. `job_lock.py` lets a job
  signal to the supervisor that it is running.
"""
