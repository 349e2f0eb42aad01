"""Implements `polity job` and its subcommands."""
