"""The kinds of members that are units: a service, a container, a stack, their engine, and a mount.

To add one, write a file with a subclass of `MemberKind` (`interface.py`) or of the nearest kind, and let
`registry.py` choose it. It gets the properties that `members.py` and `guards/inspection.py` ask for.

A line names only services and mounts (`unit_named` in `tie.py`). The rules on their order are those of the
line and of no kind: `Definition` says which services need a mount, and which must outlast one.
"""
