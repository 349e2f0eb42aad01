"""The states of a node in Serf. They stand apart from `types.py`, which takes a hook long to import."""

from enum import StrEnum


class MemberStatus(StrEnum):
    """Serf's word for a node. Records keep the word as Serf has sent it, so compare with `==`."""

    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    """It has announced its departure, or was forced to leave."""
    FAILED = "failed"
    """It has stopped answering Serf's probes."""
