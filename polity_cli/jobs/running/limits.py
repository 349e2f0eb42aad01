"""Reads a user's limits from limits.conf(5), which cron applies through pam_limits.

A job cannot use PAM itself. systemd's PAMName= would apply root's limits to polity, and runuser(1) kills its
command two seconds after TERM. The items `nonewprivs` and `chroot` are ignored.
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
"""Python's `resource` module does not define this constant."""


class _Item(NamedTuple):
    """A setrlimit(2) resource. `unit` is the factor from limits.conf units to the kernel's units."""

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
        soft_and_hard = ["unlimited" if value == inf else str(value) for value in (self.soft, self.hard)]
        return f"--{self.item}={':'.join(soft_and_hard)}"

    def within(self, hard: float) -> Limit:
        return Limit(self.item, min(self.soft, hard), min(self.hard, hard))


class UserLimits(NamedTuple):
    """The limits that are configured for one user. `priority` is a nice value."""

    limits: tuple[Limit, ...] = ()
    priority: int | None = None


class _UserMatch(IntEnum):
    """How specifically a line matches a user. The most specific line wins, and then the last one."""

    EVERYBODY = 1
    GROUP = 2
    USER = 3


def limits_of(account: pwd.struct_passwd) -> UserLimits:
    """Read the limits of a user.

    A soft or hard limit that is not configured is inherited from this process.
    """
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
    """Return the effective values, keyed by item and limit type ("soft" or "hard")."""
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
                    soft_and_hard = ("soft", "hard") if kind == "-" else (kind,)
                    values |= {(item, limit_type): value for limit_type in soft_and_hard}
    return values


def _lines() -> Iterator[list[str]]:
    """Yield the fields of each line. Only the first field is case-sensitive."""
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
        return _max_open_files() if item == "nofile" else inf
    if number is None or number < 0:
        return None
    value = number * _ITEMS[item].unit
    return value if value < 2**63 else inf


def _max_open_files() -> int:
    """Return the kernel's maximum number of open files, because it rejects "unlimited"."""
    return int(read("/proc/sys/fs/nr_open") or 1 << 20)


def _match_of(domain: str, account: pwd.struct_passwd) -> _UserMatch | None:
    """Return how the first field of a line matches the user. On Debian, groups and * do not include root."""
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
    """Return whether the user is in a group given by name, as `:GID`, or as a range.

    A range applies only to the user's primary group.
    """
    groups = os.getgrouplist(account.pw_name, account.pw_gid)
    if group.startswith(":"):
        return any(_is_in_range(gid, group) for gid in groups)
    with suppress(KeyError, ValueError):
        return getgrnam(group).gr_gid in groups
    return _is_in_range(account.pw_gid, group)


def _is_in_range(number: int, text: str) -> bool:
    """Return whether `number` matches a range written as `MIN:MAX`, `MIN:` or `:NUMBER`."""
    match = re.fullmatch(r"([0-9]*):([0-9]*)", text)
    if match is None or text == ":":
        return False
    lowest = int(match[1] or match[2])
    highest = int(match[2]) if match[2] else inf
    return lowest <= number <= highest
