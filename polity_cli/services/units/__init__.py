"""Implements `polity service`, which keeps virtual IPs, mounts and services active only on a role's holder.

Start with `managed_service.py`, which explains what systemd guarantees. Identifiers in this package use these
terms:

- A *managed service* is a role together with its *resources* on this node: systemd units and virtual IPs.
- Its *definition* is stored as the command line of its supervisor. The units in it are the *listed* units.
- The *work lock* is a second role, which a node keeps until all resources are confirmed to have stopped.
- A *stray* is a resource that is active on a node that does not hold the role.
- A service is *plain* if it is a single service unit, with no virtual IP, `--fence` or `--stop-timeout`.

Each subpackage imports only from those listed after it:

- `setup/` implements the commands, such as `add` and `remove`.
- `supervisor/` is the process that waits for the role and runs the service while it holds it.
- `dropins/` generates, inspects and repairs the files that prevent a unit from starting without the role.
- `storage/` makes the disks reject every node but the holder, for `--fence disk`.
- `resources/` monitors and stops the resources, and verifies that they have stopped.
- `fences/` decides when another node may start while the holder is unreachable. `watchdog_owner.py` belongs
  to it, but stays here because installed units refer to its module name.
- `managed_service.py` and `definition.py` define a service's paths and definition. `job_lock.py` lets a job
  signal to the supervisor that it is running.
"""
