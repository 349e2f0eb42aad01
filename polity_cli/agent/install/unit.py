"""Installs the systemd unit that runs the agent on a machine without cron.

Root gets a system unit. Other users get a user unit, which runs without a login only if the user *lingers*.
"""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from glob import glob

from polity_cli.agent.install.command import AgentCommand, parse_options
from polity_cli.core.config.agent_units import AgentUnit, is_lingering
from polity_cli.core.config.environment import DEFAULT_NAMESPACE
from polity_cli.core.config.paths import expand_home
from polity_cli.errors import Unfit
from polity_cli.serf.listener import account_name
from polity_cli.system import systemd, unit_files
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.waits import waiting_for

_HEADER = "# Written by `polity agent --install`. Use a drop-in for changes other than the agent's options.\n"
_TEMPLATE = """\
[Unit]
Description=polity leader election agent
After=network.target serf.service
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={start}
ExecReload={reload}
Restart=always
RestartSec=5

[Install]
WantedBy={target}
"""
_MANAGER_WAIT_S = 20.0
"""logind starts a user's service manager in the background, usually within a second."""
_POLL_S = 0.1


def unit_for(namespace: str) -> AgentUnit:
    """Return this user's unit for a namespace. polity.service belongs to the Debian package."""
    suffix = "" if namespace == DEFAULT_NAMESPACE else f"-{namespace}"
    return AgentUnit(f"polity-agent{suffix}.service", is_user_unit=os.geteuid() != 0)


def installed_commands() -> list[AgentCommand]:
    """Return the commands of the units that `install_unit` has written for this user."""
    commands = []
    for name in sorted(glob("polity-agent*.service", root_dir=_folder())):
        with suppress(ValueError):
            _, arguments = command_line_of(name)
            commands.append(AgentCommand(parse_options(arguments, "/"), {}))
    return commands


def command_line_of(name: str) -> tuple[list[str], list[str]]:
    """Return the program and the arguments that `install_unit` has written in a unit. Raises ValueError."""
    text = unit_files.read(f"{_folder()}/{name}")
    match = re.search(r"(?m)^ExecStart=(.*)", text)
    if not (match and text.startswith(_HEADER)):
        raise ValueError(name)
    words = unit_files.args_of(match[1])
    position = words.index("agent")
    return words[:position], words[position + 1 :]


def is_installed(unit: AgentUnit) -> bool:
    return unit_files.read(_path(unit)).startswith(_HEADER)


def prepare_systemd(unit: AgentUnit) -> None:
    """Make sure that systemd can run the unit without a login. Raises Unfit, with a hint if there is one."""
    if not systemd.is_running():
        raise Unfit("systemd is not running")
    if os.path.lexists(_path(unit)) and not is_installed(unit):
        raise Unfit(f"{_path(unit)} is masked, or is not polity's own file", hint="move that file away")
    if not unit.is_user_unit:
        return
    user = account_name(os.geteuid()) or str(os.geteuid())
    if not is_lingering():
        try:
            systemd.run("loginctl", "--no-ask-password", "enable-linger", user)
        except Unfit as error:
            raise Unfit(
                f"systemd would stop the units of {user} at logout ({error})",
                hint=f"run `sudo loginctl enable-linger {user}`",
            ) from None
    deadline = Deadline(_MANAGER_WAIT_S)
    with waiting_for("your systemd user manager"):
        while not os.path.exists(f"{_runtime_dir()}/systemd/private"):
            if not deadline.left_s():
                raise Unfit(
                    f"systemd runs no service manager for {user}",
                    hint="install the packages libpam-systemd and dbus, and run "
                    f"`sudo systemctl restart user@{os.geteuid()}`",
                )
            sleep(_POLL_S)


def install_unit(unit: AgentUnit, program: Sequence[str], arguments: Sequence[str]) -> bool:
    """Write and enable the unit, and return whether that has changed anything. Raises Unfit."""
    target = "default.target" if unit.is_user_unit else "multi-user.target"
    text = _HEADER + _TEMPLATE.format(
        start=unit_files.command_line([*program, "agent", *arguments]),
        reload=unit_files.command_line([*program, "agent", *arguments, "--reload"]),
        target=target,
    )
    is_same = unit_files.read(_path(unit)) == text
    is_enabled = os.path.exists(f"{_folder()}/{target}.wants/{unit.name}")
    if not is_same:
        unit_files.apply(unit_files.FileChanges({_path(unit): text}, []))
    if not is_enabled:
        _systemctl(unit, "enable", "--no-reload", unit.name)
        os.sync()  # systemctl does not flush its link
    return not (is_same and is_enabled)


def restart_unit(unit: AgentUnit) -> None:
    """Start or restart the unit, and wait until the agent is ready. Raises Unfit."""
    try:
        _systemctl(unit, "daemon-reload")
        _systemctl(unit, "restart", unit.name)
    except Unfit as error:
        raise Unfit(f"the agent did not start: {error}", hint=f"see `{unit.journalctl()}`") from None


def remove_unit(unit: AgentUnit) -> None:
    """Stop the unit and delete it. Raises Unfit."""
    _systemctl(unit, "disable", "--now", unit.name)
    unit_files.apply(unit_files.FileChanges({}, [_path(unit)]))
    _systemctl(unit, "daemon-reload")


def _systemctl(unit: AgentUnit, *args: str) -> None:
    if not unit.is_user_unit:
        systemd.systemctl(*args)
        return
    # After su or sudo, the variables are missing or are those of another user.
    environment = {"PATH": os.environ.get("PATH", os.defpath), "XDG_RUNTIME_DIR": _runtime_dir()}
    systemd.run("systemctl", "--user", *args, environment=environment)


def _runtime_dir() -> str:
    return f"/run/user/{os.geteuid()}"


def _folder() -> str:
    # The user's service manager does not see the shell's XDG_CONFIG_HOME.
    return systemd.FOLDER if os.geteuid() == 0 else expand_home("~/.config/systemd/user")


def _path(unit: AgentUnit) -> str:
    return f"{_folder()}/{unit.name}"
