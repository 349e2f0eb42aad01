"""Implements the monitoring commands, and `polity clear`, which resets a recorded failure."""
