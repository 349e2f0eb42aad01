"""Manages the systemd files that prevent a unit from starting on a node that does not hold its role.

`layout.py` decides where the files go, and `unit_texts.py` generates them. In the supervisor, `inspector.py`
periodically runs `inspection.py` and `repair.py`. `neighbours.py` finds related units that do not move with
the service, and `ordering.py` keeps definitions and hints free of ordering cycles.
"""
