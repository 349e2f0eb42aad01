"""Keeps old module names importable for existing programs.

Each module imports with `*`, so that a program also finds the helpers that `__all__` does not declare.
"""
