"""Keeps the old import path of `polity_cli.serf.client` working."""

from polity_cli.serf.client import *

__all__ = [
    "DEFAULT_ADDR",
    "DEFAULT_BUFFER_RECORDS",
    "BadInput",
    "Coordinate",
    "Event",
    "KeyAnswer",
    "Member",
    "QueryRecord",
    "SerfAuthError",
    "SerfClient",
    "SerfError",
    "SerfKeyError",
    "SerfRequestError",
    "SerfTimeout",
    "SerfUnreachable",
    "Stream",
]
