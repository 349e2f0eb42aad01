"""The former name of `polity_cli.serf.follow`."""

from polity_cli.serf.follow import *

__all__ = [
    "Change",
    "Event",
    "SerfClient",
    "SerfError",
    "SerfProtocolError",
    "SerfTimeout",
    "SerfUnreachable",
    "StreamOverflow",
    "follow",
]
