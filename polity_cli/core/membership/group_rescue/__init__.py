"""Rescues a cluster of replaceable voters with one command, by the rules of `consensus/group_rescue.py`."""
