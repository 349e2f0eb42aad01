"""Defines the names of the fencing methods, as used on command lines and in reports."""

from enum import StrEnum


class Fence(StrEnum):
    """What lets another node start while the holder is silent."""

    DISK = "disk"
    WATCHDOG = "watchdog"
    MANUAL = "manual"
    NONE = "none"
