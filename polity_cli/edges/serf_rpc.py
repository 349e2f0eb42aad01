"""The former name of `polity_cli.serf.client`."""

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
