"""Reads a user's limits from limits.conf(5), which cron applies through pam_limits.

A job cannot use PAM itself. systemd's PAMName= would apply root's limits to polity, and runuser(1) kills its
command two seconds after TERM.
"""

import os
import pwd
import re
import resource
from collections.abc import Iterator
from contextlib import suppress
from enum import IntEnum
from glob import glob
from grp import getgrnam
from math import inf
from typing import NamedTuple

from polity_cli.system.unit_files import read

FOLDER = "/etc/security"
_KIB = 1024
_RLIMIT_LOCKS = 10
"""Python has no name for it."""


class _Item(NamedTuple):
    """A resource of setrlimit(2). `unit` turns a value of limits.conf into one of the kernel."""

    resource: int
    unit: int = 1


_ITEMS = {
    "as": _Item(resource.RLIMIT_AS, _KIB),
    "core": _Item(resource.RLIMIT_CORE, _KIB),
    "cpu": _Item(resource.RLIMIT_CPU, 60),
    "data": _Item(resource.RLIMIT_DATA, _KIB),
    "fsize": _Item(resource.RLIMIT_FSIZE, _KIB),
    "locks": _Item(_RLIMIT_LOCKS),
    "memlock": _Item(resource.RLIMIT_MEMLOCK, _KIB),
    "msgqueue": _Item(resource.RLIMIT_MSGQUEUE),
    "nice": _Item(resource.RLIMIT_NICE),
    "nofile": _Item(resource.RLIMIT_NOFILE),
    "nproc": _Item(resource.RLIMIT_NPROC),
    "rss": _Item(resource.RLIMIT_RSS, _KIB),
    "rtprio": _Item(resource.RLIMIT_RTPRIO),
    "sigpending": _Item(resource.RLIMIT_SIGPENDING),
    "stack": _Item(resource.RLIMIT_STACK, _KIB),
}
"""limits.conf and prlimit(1) have the same names."""


class Limit(NamedTuple):
    """A limit in the kernel's units. `inf` means none."""

    item: str
    soft: float
    hard: float

    @property
    def option(self) -> str:
        """The option of prlimit(1) that sets this limit."""
        halves = ["unlimited" if value == inf else str(value) for value in (self.soft, self.hard)]
        return f"--{self.item}={':'.join(halves)}"

    def within(self, hard: float) -> "Limit":
        return Limit(self.item, min(self.soft, hard), min(self.hard, hard))


class UserLimits(NamedTuple):
    """What the files say about one user. `priority` is a nice value."""

    limits: tuple[Limit, ...] = ()
    priority: int | None = None


class _UserMatch(IntEnum):
    """How closely a line names a user. A closer line wins, and among equals the later one."""

    EVERYBODY = 1
    GROUP = 2
    USER = 3


def limits_of(account: pwd.struct_passwd) -> UserLimits:
    """Read the limits of a user. Where a line gives only half of a limit, this process has the other half."""
    values = _values_for(account)
    limits = []
    for item in sorted({item for item, _ in values} & _ITEMS.keys()):
        own = own_limit(item)
        hard = values.get((item, "hard"), own.hard)
        soft = values.get((item, "soft"), own.soft)
        limits.append(Limit(item, min(soft, hard), hard))
    priority = values.get(("priority", "soft"), values.get(("priority", "hard")))
    return UserLimits(tuple(limits), None if priority is None else int(priority))


def own_limit(item: str) -> Limit:
    """Return the limit that this process has."""
    values = resource.getrlimit(_ITEMS[item].resource)
    soft, hard = (inf if value == resource.RLIM_INFINITY else value for value in values)
    return Limit(item, soft, hard)


def _values_for(account: pwd.struct_passwd) -> dict[tuple[str, str], float]:
    """Return the winning value for each item and its half, "soft" or "hard"."""
    matching = []
    for domain, *fields in _lines():
        if match := _match_of(domain, account):
            matching.append((match, fields))
    matching.sort(key=lambda line: line[0])

    values: dict[tuple[str, str], float] = {}
    for _, fields in matching:
        match fields:
            case ["-"]:  # exempts the user from all limits
                return {}
            case ["soft" | "hard" | "-" as kind, item, text, *_]:
                value = _value_of(item, text)
                if value is not None:
                    halves = ("soft", "hard") if kind == "-" else (kind,)
                    values |= {(item, half): value for half in halves}
    return values


def _lines() -> Iterator[list[str]]:
    """Yield the fields of each line. Only the first field has case."""
    for path in [f"{FOLDER}/limits.conf", *sorted(glob(f"{FOLDER}/limits.d/*.conf"))]:
        for line in read(path).splitlines():
            if fields := line.partition("#")[0].split():
                yield [fields[0], *map(str.lower, fields[1:])]


def _value_of(item: str, text: str) -> float | None:
    """Return a value in the kernel's units, or None for a line that pam_limits would skip."""
    number = int(text) if re.fullmatch(r"-?[0-9]{1,20}", text) else None
    if item in ("priority", "nice"):
        if number is None:
            return None
        nice = min(max(number, -20), 19)
        return nice if item == "priority" else 20 - nice
    if item not in _ITEMS:
        return None
    if text in ("-1", "unlimited", "infinity"):
        return _most_open_files() if item == "nofile" else inf
    if number is None or number < 0:
        return None
    value = number * _ITEMS[item].unit
    return value if value < 2**63 else inf


def _most_open_files() -> int:
    """Return the kernel's bound, because it refuses an unlimited number of open files."""
    return int(read("/proc/sys/fs/nr_open") or 1 << 20)


def _match_of(domain: str, account: pwd.struct_passwd) -> _UserMatch | None:
    """Say how the first field of a line names the user. On Debian, groups and * do not include root."""
    if domain == account.pw_name or _is_in_range(account.pw_uid, domain):
        return _UserMatch.USER
    if account.pw_uid == 0:
        return None
    if domain == "*":
        return _UserMatch.EVERYBODY
    if domain.startswith("@") and _is_in_group(account, domain[1:]):
        return _UserMatch.GROUP
    return None


def _is_in_group(account: pwd.struct_passwd, group: str) -> bool:
    """Test a group's name, `:GID`, or a range. A range counts only for the user's primary group."""
    groups = os.getgrouplist(account.pw_name, account.pw_gid)
    if group.startswith(":"):
        return any(_is_in_range(gid, group) for gid in groups)
    with suppress(KeyError, ValueError):
        return getgrnam(group).gr_gid in groups
    return _is_in_range(account.pw_gid, group)


def _is_in_range(number: int, text: str) -> bool:
    """Test `MIN:MAX`, `MIN:`, or `:NUMBER`."""
    match = re.fullmatch(r"([0-9]*):([0-9]*)", text)
    if match is None or text == ":":
        return False
    lowest = int(match[1] or match[2])
    highest = int(match[2]) if match[2] else inf
    return lowest <= number <= highest
