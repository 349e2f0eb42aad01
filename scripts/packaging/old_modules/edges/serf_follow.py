"""Keeps the old import path of `polity_cli.serf.follow` working."""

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
