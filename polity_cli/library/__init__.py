"""Implements the objects that `Polity` (`api.py`) returns, and its access to the cluster."""
