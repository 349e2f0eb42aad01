"""Finds the name of cron's time zone. The agent reports it without loading any zone or schedule."""

import os

ZONE_FILE = "/etc/localtime"


def zone_name() -> str:
    """Return the name of cron's time zone, such as Europe/Berlin, or "" if it is a copied file."""
    name = os.environ.get("CRON_TZ", "").removeprefix(":") or ZONE_FILE
    if os.path.isabs(name):
        if not os.path.exists(name):
            return "UTC"
        name = os.path.realpath(name).partition("/zoneinfo/")[2]
    return "UTC" if name == "Etc/UTC" else name
