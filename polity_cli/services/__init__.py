"""Manages services under systemd, and moves them for maintenance and shutdowns.

This is the highest of the four tiers. Start with `units/managed_service.py` for what systemd guarantees, and
`units/supervisor/supervisor.py` for the loop that runs a service.
"""
