"""Keeps the old import path of `polity_cli.library.hold` working."""

from polity_cli.library.hold import Hold as Hold
