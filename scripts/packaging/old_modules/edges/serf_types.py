"""Keeps the old import path of `polity_cli.serf.types` working."""

from polity_cli.serf.types import *

__all__ = [
    "Ack",
    "Coordinate",
    "Done",
    "Event",
    "KeyAnswer",
    "Member",
    "MemberEvent",
    "QueryEvent",
    "QueryRecord",
    "Response",
    "SerfError",
    "SerfKeyError",
    "SerfProtocolError",
    "SerfRequestError",
    "StreamClosed",
    "StreamOverflow",
    "UserEvent",
]
