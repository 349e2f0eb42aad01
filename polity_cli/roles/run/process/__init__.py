"""Supervises the command of a run, and all processes that the command starts."""
