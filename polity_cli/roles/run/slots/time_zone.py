"""Finds the name of cron's time zone. The agent reports it without loading any zone or schedule.

Other nodes and systemd compute a job's times from this name, so it must describe the content of the zone
file, which is what cron uses.
"""

import os
from contextlib import suppress
from functools import lru_cache

ZONE_FILE = "/etc/localtime"
ZONE_FOLDER = "/usr/share/zoneinfo"
UTC_NAMES = ("UTC", "Etc/UTC")
_UTC_RULE = b"UTC0"


def zone_name() -> str:
    """Return the name of cron's time zone, such as Europe/Berlin, or "" if this machine has none for it."""
    path = os.environ.get("CRON_TZ", "").removeprefix(":") or ZONE_FILE
    if not os.path.isabs(path):
        return "UTC" if path in UTC_NAMES else path
    content = _content_of(path)
    if not content.startswith(b"TZif") or _rule_in(content) == _UTC_RULE:
        return "UTC"
    name = os.path.realpath(path).partition("/zoneinfo/")[2].removeprefix("posix/").removeprefix("right/")
    # Mounting the host's /etc/localtime into a container follows the image's link, and so replaces Etc/UTC.
    return name if name and name not in UTC_NAMES else _name_of_copy(content)


@lru_cache(maxsize=1)
def _name_of_copy(content: bytes) -> str:
    """Return the zone with this content, or, for another version of tzdata, one with the same rule."""
    rows = _content_of(f"{ZONE_FOLDER}/zone1970.tab").decode().splitlines()
    same_rule = ""
    for name in sorted(row.split("\t")[2] for row in rows if not row.startswith("#")):
        known = _content_of(f"{ZONE_FOLDER}/{name}")
        if known == content:
            return name
        if not same_rule and _rule_in(content) and _rule_in(known) == _rule_in(content):
            same_rule = name
    return same_rule


def _rule_in(content: bytes) -> bytes:
    """Return the rule for future times, such as CET-1CEST,M3.5.0,M10.5.0/3. It is the file's last line."""
    return content.removesuffix(b"\n").rpartition(b"\n")[2]


def _content_of(path: str) -> bytes:
    with suppress(OSError), open(path, "rb") as file:
        return file.read()
    return b""
