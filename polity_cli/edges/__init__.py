"""Former names of modules, kept for the programs that import them.

Each module imports with `*`, so that a program also finds the helpers that `__all__` does not declare.
"""
