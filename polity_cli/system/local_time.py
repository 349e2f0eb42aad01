"""Formats times for people."""

from time import localtime, strftime


def local_time(at: int) -> str:
    """Format a Unix time in the local time zone."""
    return strftime("%Y-%m-%d %H:%M:%S", localtime(at))
