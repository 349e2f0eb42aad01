"""The files that keep a member from starting without its role.

`layout.py` says where they are, and `unit_texts.py` puts them together. In the supervisor, `upkeep.py`
repeats `inspection.py` and `repair.py`. `neighbours.py` names the units that do not move with a tie,
and `ordering.py` keeps lines and hints free of ordering cycles.
"""
