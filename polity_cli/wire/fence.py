"""The names of the fences, as lines and reports have them."""

from enum import StrEnum


class Fence(StrEnum):
    """What lets another node start while the holder is silent."""

    DISK = "disk"
    WATCHDOG = "watchdog"
    MANUAL = "manual"
    NONE = "none"
