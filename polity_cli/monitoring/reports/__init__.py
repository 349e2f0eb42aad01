"""Builds a node's status report (`core/wire/report.py`) inside `polity agent`.

The report combines what local services and jobs send with the agent's own disk and configuration checks.
"""
