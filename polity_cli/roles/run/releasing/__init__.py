"""Implements step 6 of `run/lifecycle.py`, the release of the role."""
