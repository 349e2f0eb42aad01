"""Implements step 5 of `run/lifecycle.py`: the work runs only while a quorum confirms the role."""
