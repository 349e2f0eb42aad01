"""Defines the states of a Serf member.

They are not in `types.py`, because importing that would slow down the hook.
"""

from enum import StrEnum


class MemberStatus(StrEnum):
    """The status of a Serf member. Records contain plain strings, so compare with `==`."""

    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    """It has announced its departure, or was forced to leave."""
    FAILED = "failed"
    """It has stopped answering Serf's probes."""
