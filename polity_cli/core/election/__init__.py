"""Runs elections for the command, the library, `polity run` and the agent. Start with `steps.py`."""
