"""Finds the jobs, units and cron entries that use polity or Serf, but could not read an RPC token.

It searches each command, and the scripts that the command names by an absolute path. The results never quote
a command, which may contain a secret.
"""

import grp
import os
import pwd
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from glob import glob
from typing import NamedTuple

from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.setup.not_carried import USER_CRONTABS, crontabs, operator_unit_files
from polity_cli.system import systemd
from polity_cli.system.unit_files import read

_USE = re.compile(r"^[^#\n]*(\bpolity_cli\b|(?<![\w.-])(polity|serf)[ \t]+[a-z-])", re.MULTILINE)
_CRON_ENTRY = re.compile(r"\s*(?:@\w+|[\d*]\S*(?:\s+\S+){4})\s+(?P<rest>(?P<user>\S+).*)")
_SCRIPT_BYTES = 1 << 16
"""How much of a script is searched."""
_LINGERING_USERS = "/var/lib/systemd/linger"
"""systemd runs the units of these users without a login."""


class _UnattendedCommand(NamedTuple):
    """Something that runs `command` as `user`, and adds `groups` to those of the user."""

    name: str
    user: str
    command: str
    groups: Collection[str] = ()


def losing_access(group: str, admitted: Collection[str]) -> list[str]:
    """Describe each caller whose user is not root, in `group`, or about to be `admitted`. Raises Unfit."""
    return [
        f"{caller.name} (user {caller.user})"
        for caller in (*_jobs(), *_system_units(), *_user_units(), *_cron_entries())
        if not _keeps_access(caller, group, admitted) and _uses_cluster(caller.command)
    ]


def _jobs() -> Iterator[_UnattendedCommand]:
    for units in JobUnits.all():
        if job := units.definition():  # only its command runs as the user
            yield _UnattendedCommand(f"the job {job.role}", job.user or "root", " ".join(job.argv))


def _system_units() -> Iterator[_UnattendedCommand]:
    commands: dict[str, str] = {}
    for path in operator_unit_files() if systemd.is_running() else ():
        unit = os.path.relpath(path, systemd.FOLDER).partition(".d/")[0]
        commands[unit] = f"{commands.get(unit, '')}\n{_commands_in(path)}"
    instances = [unit.replace("@.", "@INSTANCE.") for unit in commands]  # systemd shows no template
    states = systemd.show(instances, ["User", "Group", "SupplementaryGroups"])
    for (unit, command), state in zip(commands.items(), states, strict=True):
        groups = [state["Group"], *state["SupplementaryGroups"].split()]
        yield _UnattendedCommand(f"the unit {unit}", state["User"] or "root", command, groups)


def _user_units() -> Iterator[_UnattendedCommand]:
    for user in sorted(glob("*", root_dir=_LINGERING_USERS)):
        for path in sorted(glob(os.path.expanduser(f"~{user}/.config/systemd/user/*.service"))):
            yield _UnattendedCommand(f"the unit {path}", user, _commands_in(path))


def _commands_in(unit_file: str) -> str:
    text = read(unit_file).replace("\\\n", " ") if os.path.isfile(unit_file) else ""
    return "\n".join(re.findall(r"^\s*Exec\w+\s*=(.*)", text, re.MULTILINE))


def _cron_entries() -> Iterator[_UnattendedCommand]:
    for path in crontabs():
        owner = os.path.basename(path) if os.path.dirname(path) == USER_CRONTABS else ""
        for number, line in enumerate(read(path).split("\n"), 1):
            if entry := _CRON_ENTRY.match(line):
                command = entry["rest"] if owner else entry["rest"].removeprefix(entry["user"])
                yield _UnattendedCommand(f"line {number} of {path}", owner or entry["user"], command)


def _keeps_access(caller: _UnattendedCommand, group: str, admitted: Collection[str]) -> bool:
    if group in caller.groups:
        return True
    with suppress(KeyError):  # the user is dynamic, or the group does not exist yet
        user = caller.user
        account = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
        if account.pw_uid == 0 or account.pw_name in admitted:
            return True
        return grp.getgrnam(group).gr_gid in os.getgrouplist(account.pw_name, account.pw_gid)
    return False


def _uses_cluster(command: str) -> bool:
    paths = re.findall(r"(?<![\w.~/])/[\w./+@-]+", command)
    return any(_USE.search(text) for text in (command, *map(_script_text, paths)))


def _script_text(path: str) -> str:
    """Return the beginning of a script, or "" for any other file, such as a log."""
    if os.path.isfile(path) and (path.endswith((".py", ".sh")) or os.access(path, os.X_OK)):
        with suppress(OSError), open(path, "rb") as file:
            data = file.read(_SCRIPT_BYTES)
            return "" if b"\0" in data else os.fsdecode(data)
    return ""
