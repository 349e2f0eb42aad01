"""Implements steps 1 to 4 of `run/lifecycle.py`, from the local lock to the first lease."""
