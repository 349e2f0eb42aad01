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
_MOUNTS_FILE = "/proc/self/mountinfo"
_ZONES_WITHOUT_COUNTRY = (
    *["CET", "EET", "EST", "HST", "MET", "MST", "WET"],
    *(f"Etc/GMT{n:+}" for n in range(-14, 13)),
)


def zone_name() -> str:
    """Return the name of cron's time zone, such as Europe/Berlin, or "" if this machine has none for it."""
    path = os.environ.get("CRON_TZ", "").removeprefix(":") or ZONE_FILE
    if not os.path.isabs(path):
        return "UTC" if path in UTC_NAMES else path
    content = _content_of(path)
    if not content.startswith(b"TZif") or _rule_in(content) == _UTC_RULE:
        return "UTC"
    path = os.path.realpath(path)
    name = _mounted_zone(path) or _name_in(path)
    # A mount or a copy onto /etc/localtime follows the link, and so replaces Etc/UTC.
    return name if name and name not in UTC_NAMES else _name_of_copy(content)


def is_zone_newer_than(path: str) -> bool:
    """Return whether the machine's time zone was set after the file at `path` was written."""
    with suppress(OSError):
        return os.lstat(ZONE_FILE).st_mtime > os.path.getmtime(path)
    return False


def _name_in(path: str) -> str:
    return path.partition("/zoneinfo/")[2].removeprefix("posix/").removeprefix("right/")


def _mounted_zone(path: str) -> str:
    """Return the host's zone if a container has its file mounted at `path` and knows its name, or else ""."""
    for mount in reversed(_content_of(_MOUNTS_FILE).splitlines()):
        source, target = mount.split(b" ")[3:5]
        if target == os.fsencode(path):
            name = _name_in(os.fsdecode(source))
            return name if os.path.isfile(f"{ZONE_FOLDER}/{name}") else ""
    return ""


@lru_cache(maxsize=1)
def _name_of_copy(content: bytes) -> str:
    """Return the zone with this content, or, for another version of tzdata, one with the same rule."""
    same_rule = ""
    # The second table adds zones such as Europe/Oslo, which only some builds of tzdata keep apart.
    for name in (*_names_in_table("zone1970.tab"), *_names_in_table("zone.tab"), *_ZONES_WITHOUT_COUNTRY):
        known = _content_of(f"{ZONE_FOLDER}/{name}")
        if known == content:
            return name
        if not same_rule and _rule_in(content) and _rule_in(known) == _rule_in(content):
            same_rule = name
    return same_rule


def _names_in_table(table: str) -> list[str]:
    rows = _content_of(f"{ZONE_FOLDER}/{table}").decode().splitlines()
    return sorted(row.split("\t")[2] for row in rows if not row.startswith("#"))


def _rule_in(content: bytes) -> bytes:
    """Return the rule for future times, such as CET-1CEST,M3.5.0,M10.5.0/3. It is the file's last line."""
    return content.removesuffix(b"\n").rpartition(b"\n")[2]


def _content_of(path: str) -> bytes:
    with suppress(OSError), open(path, "rb") as file:
        return file.read()
    return b""
