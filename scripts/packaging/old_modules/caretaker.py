"""Exists only so that processes started before an upgrade can import it; see `successor.py`."""
