"""Finds an enabled systemd unit that runs a node's `polity agent`, whatever the unit's name.

It reads the unit files, because an ordinary user's `systemctl` needs D-Bus, and under cron cannot reach the
user's own service manager.
"""

import os
import pwd
import shlex
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from glob import escape, glob
from pathlib import Path
from string import Template
from typing import NamedTuple

from polity_cli.core.config.agent_target import AgentTarget, target_at, target_of_command
from polity_cli.core.config.paths import expand_home
from polity_cli.core.config.settings import Settings
from polity_cli.serf.listener import account_name
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word, unquoted
from polity_cli.system.sudo import sudo_for

_PREFIXES = "/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"
"""The parents of systemd's directories, in order of precedence."""
_LINGERING_USERS = "/var/lib/systemd/linger"
"""systemd starts the units of these users at boot, and those of other users only during a login."""
_USER_BOOT_TARGETS = "default.target", "basic.target"


class AgentUnit(NamedTuple):
    """A unit that runs the agent, and the commands for it."""

    name: str
    is_user_unit: bool = False

    def systemctl(self, verb: str) -> str:
        program = "systemctl --user" if self.is_user_unit else f"{sudo_for(0)}systemctl"
        return f"{program} {verb} {shell_word(self.name)}"

    def journalctl(self) -> str:
        program = "journalctl --user-unit" if self.is_user_unit else f"{sudo_for(0)}journalctl -u"
        return f"{program} {shell_word(self.name)}"


def enabled_unit(settings: Settings) -> AgentUnit | None:
    """Return the system's or this user's unit that runs this agent even if nobody is logged in."""
    if not systemd.is_running():
        return None
    target = target_at(settings.namespace, settings.rpc_addr)
    if name := enabled_in([f"{prefix}/systemd/system" for prefix in _PREFIXES], target, "/root"):
        return AgentUnit(name)
    if not is_lingering():
        return None
    home = expand_home("~")
    prefixes = os.environ.get("XDG_CONFIG_HOME") or f"{home}/.config", f"{home}/.config", *_PREFIXES
    name = enabled_in([f"{prefix}/systemd/user" for prefix in prefixes], target, home, _USER_BOOT_TARGETS)
    return AgentUnit(name, is_user_unit=True) if name else None


def is_lingering() -> bool:
    """Return whether systemd runs this user's units without a login."""
    return os.path.isfile(f"{_LINGERING_USERS}/{account_name(os.geteuid())}")


def enabled_in(
    folders: Sequence[str], target: AgentTarget, home: str, wanted_by: Sequence[str] = ("*",)
) -> str | None:
    """Search the unit directories of one service manager. `home` is the home directory of its user."""
    patterns = [f"{unit}.{kind}/*.service" for unit in wanted_by for kind in ("wants", "requires")]
    for link in _find(folders, *patterns):
        with suppress(ValueError, KeyError):  # unbalanced quotes, or an unknown user
            if _target_of_unit(_read_unit(link, folders, home), home) == target:
                return link.name
    return None


def _read_unit(link: Path, folders: Sequence[str], home: str) -> defaultdict[str, list[str]]:
    """Return the values of each setting, from the unit's file and its drop-ins. A masked unit has none."""
    settings: defaultdict[str, list[str]] = defaultdict(list)
    template, at, instance = link.stem.partition("@")
    names = escape(link.name), escape(f"{template}{at}.service")
    assignments = _assignments([*_find(folders, *names), link][0])
    if not assignments:
        return settings

    drop_ins: dict[str, Path] = {}
    for path in _find(folders, *(f"{name}.d/*.conf" for name in names)):
        drop_ins.setdefault(path.name, path)
    for name in sorted(drop_ins):
        assignments += _assignments(drop_ins[name])
    for key, value in assignments:
        if value:
            settings[key].append(value.replace("%i", instance).replace("%h", home))
        else:
            settings[key].clear()
    return settings


def _target_of_unit(settings: defaultdict[str, list[str]], home: str) -> AgentTarget | None:
    command = " ".join(settings["ExecStart"]).lstrip("-@:+!")
    if "polity" not in command:
        return None

    environ = {"HOME": home}
    for user in settings["User"]:
        environ["HOME"] = (pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)).pw_dir
    for assignment in shlex.split(" ".join(settings["Environment"])):
        name, _, value = assignment.partition("=")
        environ[name] = value
    for path in settings["EnvironmentFile"]:
        environ |= {name: unquoted(value) for name, value in _assignments(Path(path.removeprefix("-")))}

    words = shlex.split(Template(command).safe_substitute(environ))
    if "-c" in words[:-1]:  # a shell starts the agent
        words = shlex.split(words[words.index("-c") + 1])
    if "--detach" in words:  # the unit would find itself, and never start the agent
        return None
    return target_of_command(words, environ, ["/", *settings["WorkingDirectory"]][-1])


def _find(folders: Sequence[str], *patterns: str) -> list[Path]:
    return [
        Path(folder, name)
        for pattern in patterns
        for folder in folders
        for name in glob(pattern, root_dir=folder)
    ]


def _assignments(path: Path) -> list[tuple[str, str]]:
    """Return the `KEY=VALUE` lines of a file, or none if this user cannot read it."""
    try:
        lines = path.read_text(errors="replace").splitlines()
    except OSError:
        return []
    text = "\n".join(line for line in lines if not line.lstrip().startswith(("#", ";")))
    parts = (line.partition("=") for line in text.replace("\\\n", " ").splitlines())
    return [(key.strip(), value.strip()) for key, equals, value in parts if equals]
