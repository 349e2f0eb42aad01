"""Simulates every command that moves a service, with a node dying or rebooting at each step.

The commands run from their command lines, so parsing, checks and exit codes are the shipped code too.

C1  Once faults end, the service returns with no operator action, unless a pin, a pause or a manual fence
    forbids that. A node that has died stays down.
C2  If the service has to stay down, `polity status` shows the reason, and the service returns as soon as the
    operator removes that reason.
C3  A command exits with status 0 only if its promise holds. Without a fault, it has the expected exit status.

The safety checks of `managed_services.py` and `tests/proofs/checkers/runs.py` stay on. `tests/proofs/mirror/`
simulates mirrored disks.
"""
