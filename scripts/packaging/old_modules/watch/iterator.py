"""Serves a program that imported `polity_cli` before an upgrade, and first uses these names after it."""

from polity_cli.roles.watch.iterator import Watch as Watch
