"""Puts a role to use: holds it under a lease while work runs, fails it over, watches it and fences with it.

This tier builds on `core/`. Start with `run/lifecycle.py` for the steps that locks, jobs and services share,
and `run/holder.py` for the rule that prevents split brain.
"""
