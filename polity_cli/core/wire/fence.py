"""Defines the names of the fencing methods, as used on command lines and in reports."""

from enum import StrEnum


class Fence(StrEnum):
    """The mechanism that allows another node to start the service while the holder is unreachable."""

    DISK = "disk"
    WATCHDOG = "watchdog"
    MANUAL = "manual"
    NONE = "none"
