"""Defines what polity observes about a resource in addition to its state in systemd."""

from typing import NamedTuple


class ResourceObservation(NamedTuple):
    """Both texts are empty if nothing speaks against systemd's word."""

    lost: str = ""
    """What has ended although systemd calls the unit active."""
    doubt: str = ""
    """Why the member cannot be seen to be up."""
