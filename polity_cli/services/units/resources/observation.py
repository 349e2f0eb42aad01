"""Defines what polity observes about a resource in addition to its state in systemd."""

from typing import NamedTuple


class ResourceObservation(NamedTuple):
    """Evidence that contradicts a unit's state in systemd. Both fields are empty if there is none."""

    lost: str = ""
    """What has stopped even though systemd reports the unit as active."""
    doubt: str = ""
    """Why polity cannot confirm that the resource is up."""
