"""Implements the kinds of unit that polity manages: services, containers, Compose stacks, Docker and mounts.

To add a kind, subclass `ResourceKind` (`interface.py`) or the closest existing kind, and select it in
`registry.py`. It receives the unit properties that `resources.py` and `dropins/inspection.py` request.

A definition lists only service and mount units (`unit_named` in `managed_service.py`). Their order does not
depend on their kind: `Definition` determines which services need a mount, and which must keep running until
it is unmounted.
"""
