"""The former name of `polity_cli.serf.types`."""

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
