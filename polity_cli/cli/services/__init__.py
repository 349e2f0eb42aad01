"""Implements `polity service` and its subcommands."""
