"""Exists only so that processes started before an upgrade can import it; see `successor.py`."""

from polity_cli.core.config.settings import load as load
