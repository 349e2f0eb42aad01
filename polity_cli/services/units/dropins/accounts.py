"""Looks up the numeric IDs of the users and groups that a service runs as.

A file system stores numbers, not names. If a standby has a different uid for the service's user, the service
cannot open its files after a failover. Each node reports its IDs, and `core/wire/accounts.py` compares them.
"""

import grp
import pwd
from collections.abc import Iterator

from polity_cli.core.wire.accounts import account_entry
from polity_cli.services.units.definition import Definition
from polity_cli.system import systemd
from polity_cli.system.systemd import State


def account_ids(definition: Definition) -> tuple[str, ...]:
    """Return `WorkReport.account_ids` for the units that start after a mount. Raises Unfit."""
    units = [unit for unit in definition.services if definition.mounts_before(unit)]
    entries: set[str] = set()
    for state in systemd.show(units, ["User", "Group", "DynamicUser"]):
        if state["DynamicUser"] != "yes":  # systemd adjusts the owner of a dynamic user's files
            entries.update(_ids_of(state))
    return tuple(sorted(entries))


def _ids_of(state: State) -> Iterator[str]:
    user, group = state["User"], state["Group"]
    if not user and state["Id"].startswith("postgresql@"):  # Debian's unit switches the user by itself
        user = "postgres"
    if user and not user.isdecimal():
        try:
            account = pwd.getpwnam(user)
        except KeyError:
            yield account_entry("uid", user, None)
        else:
            yield account_entry("uid", user, account.pw_uid)
            if not group:
                yield account_entry("gid", user, account.pw_gid)
    if group and not group.isdecimal():
        try:
            yield account_entry("gid", group, grp.getgrnam(group).gr_gid)
        except KeyError:
            yield account_entry("gid", group, None)
