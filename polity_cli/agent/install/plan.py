"""Decides what `--install` will change, and refuses before anything has changed."""

import os
import pwd
from typing import NamedTuple

from polity_cli.agent.install.command import (
    AgentCommand,
    Options,
    command_of_process,
    polity_variables,
)
from polity_cli.agent.install.existing import Installation, has_votes, meant_namespace
from polity_cli.agent.install.saved_settings import SettingsChange, lacking, plan_change, token_file_for
from polity_cli.agent.restart import check_keeps_votes
from polity_cli.core.config.agent_records import has_ledger, recorded_state_dir, rpc_port
from polity_cli.core.config.environment import DEFAULT_NAMESPACE, user_config_path
from polity_cli.core.config.paths import expand_home, unwritable
from polity_cli.core.config.settings import FEWEST_VOTERS, VARIABLES, Settings
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.errors import BadConfiguration
from polity_cli.serf.listener import serf_user_for
from polity_cli.serf.process import listening_uid
from polity_cli.system.shell import shell_line

_FIRST_OPTIONS = {"vote": "", "expect": str(FEWEST_VOTERS)}


class InstallPlan(NamedTuple):
    """The agent's settings, the options that give it those without any variable, and what to save first."""

    settings: Settings
    options: Options
    change: SettingsChange
    unsaved: Options
    """What the user's own cron entries need as options, because other agents share the file."""
    is_only_serf: bool
    """Whether all agents that read the file use the same Serf agent."""


def wanted_command(request: AgentCommand, installed: Installation) -> AgentCommand:
    """Return the request, completed by what is installed, and then by what cron's commands use."""
    old = installed.command
    options = old.options | {"namespace": installed.namespace} | request.options
    environ = {**installed.in_cron.environ, **old.environ, **request.environ}
    for key in ("rpc_addr", "rpc_auth_file", "state_dir"):
        # A hand-written --state-dir outranks the shell, but a new address or token replaces the old one.
        name = "SERF_RPC_AUTH" if key == "rpc_auth_file" else VARIABLES[key]
        if key != "state_dir" and key not in request.options and name in request.environ:
            options.pop(key, None)
        # The shell may read another file than the one in which an earlier installation has saved these.
        if not AgentCommand(options, environ).explicit(key) and (saved := installed.in_cron.explicit(key)):
            environ[VARIABLES[key]] = saved
    return AgentCommand(options, environ)


def plan_installation(
    request: AgentCommand, wanted: AgentCommand, installed: Installation, running: RunningAgent | None
) -> InstallPlan:
    """Return the plan. Raises BadConfiguration and BadInput."""
    _check_home(installed)
    _check_same_variables(installed)
    if not installed.commands:
        started = command_of_process(running.pid) if running and running.pid else None
        wanted = wanted._replace(
            options=_FIRST_OPTIONS | (started.options if started else {}) | wanted.options
        )
    settings = _with_state_dir(wanted, running)

    in_cron = installed.in_cron
    token_file, is_token_new = token_file_for(settings, in_cron) if settings.rpc_auth else ("", False)
    values = lacking(in_cron, settings, token_file)
    if settings.rpc_user and settings.rpc_user != in_cron.explicit("rpc_user"):
        values["rpc_user"] = settings.rpc_user
    is_from_variable = "namespace" not in request.options and request.explicit("namespace")
    is_shells_namespace = is_from_variable or meant_namespace(in_cron) == settings.namespace
    if is_shells_namespace and settings.namespace != in_cron.namespace and not has_votes(in_cron):
        values["namespace"] = settings.namespace
    # The user's other agents read the same file, and can share only the settings of the same Serf agent.
    others = list(installed.others)
    if in_cron.namespace != settings.namespace and has_votes(in_cron):
        others.append(in_cron)  # such as the agent of the Debian package
    is_same_serf = all(rpc_port(other.rpc_addr) == rpc_port(settings.rpc_addr) for other in others)
    unsaved = {}
    if others:
        keys = [key for key in values if not (is_same_serf and key.startswith("rpc_"))]
        unsaved = {key: values.pop(key) for key in keys}
    change = plan_change(in_cron, values)
    if is_token_new:
        change = change._replace(token_file=token_file, token=settings.rpc_auth or "")
    options = _options(wanted, settings, in_cron, change, token_file)
    return InstallPlan(settings, options, change, unsaved, is_same_serf)


def with_serf_user(plan: InstallPlan, installed: Installation) -> InstallPlan:
    """Trust the running Serf with the token, and let the plan save its user as `rpc_user`.

    The plan stays as it is if that setting exists, or cannot be saved. The agent could then not rely on it.
    """
    settings, in_cron = plan.settings, installed.in_cron
    if not settings.rpc_auth or not plan.is_only_serf or settings.rpc_user or in_cron.explicit("rpc_user"):
        return plan
    uid = listening_uid(settings.rpc_addr)
    user = "" if uid is None else serf_user_for(uid)
    if not user:
        return plan
    try:
        values = plan_change(in_cron, plan.change.values | {"rpc_user": user}).values
    except BadConfiguration:
        return plan
    return plan._replace(
        settings=settings._replace(rpc_user=user), change=plan.change._replace(values=values)
    )


def _options(
    wanted: AgentCommand, settings: Settings, in_cron: AgentCommand, change: SettingsChange, token_file: str
) -> Options:
    """Return the options for what the agent will not find in its configuration file."""
    options = {key: wanted.options[key] for key in _FIRST_OPTIONS if key in wanted.options}
    if "expect" in options:
        options["vote"] = ""
    # A unit does not get the crontab's variables, so the options rely on none.
    if config := _config_option(wanted, settings):
        options["config"] = config
    plain = AgentCommand(dict(options), {})
    reads_change = plain.own_file == change.path
    missing = lacking(plain, settings, token_file)
    options |= {key: value for key, value in missing.items() if not (reads_change and key in change.values)}
    if settings.namespace != DEFAULT_NAMESPACE or plain.namespace != DEFAULT_NAMESPACE:
        options["namespace"] = settings.namespace
    zone = wanted.options.get("zone", settings.zone)
    if zone and (zone != plain.explicit("zone") or "zone" in wanted.options):
        options["zone"] = zone
    return options


def _config_option(wanted: AgentCommand, settings: Settings) -> str:
    """Return the file that the agent would not find by itself, or "". Raises BadConfiguration."""
    paths = tuple(map(os.path.abspath, settings.config_files))
    if not paths or ("config" not in wanted.options and paths == AgentCommand({}, {}).config_files):
        return ""
    if len(paths) > 1 and paths[0] in settings.sources.values():  # --config would exclude that file
        raise BadConfiguration(
            f"nothing was changed, because cron lacks XDG_CONFIG_HOME, and would not find {paths[-1]}",
            hint=f"move that file to {user_config_path({})}, and repeat this command",
        )
    return paths[-1]


def _with_state_dir(wanted: AgentCommand, running: RunningAgent | None) -> Settings:
    """Return the settings, with the directory that has the node's votes."""
    settings = wanted.settings()
    in_use = running and (os.path.dirname(running.log) if running.log else running.state_dir)
    if in_use and not wanted.explicit("state_dir"):
        settings = settings._replace(state_dir=in_use)
    settings = settings._replace(state_dir=os.path.abspath(settings.state_dir))
    is_moving = in_use and os.path.realpath(in_use) != os.path.realpath(settings.state_dir)
    if in_use and is_moving and has_ledger(in_use, settings.namespace):
        raise BadConfiguration(
            f"nothing was changed, because the agent has its votes in {in_use}, not in {settings.state_dir}",
            hint=f"run `polity agent --install {shell_line(['--state-dir', in_use])}`. To change the "
            "directory instead, run `polity agent --uninstall`, move the files, and repeat this command",
        )
    check_keeps_votes(settings, recorded_state_dir(settings.namespace, settings.rpc_addr))

    parent = settings.state_dir
    while not os.path.lexists(parent):
        parent = os.path.dirname(parent)
    if not os.access(f"{parent}/", os.W_OK):
        raise unwritable(settings.state_dir, PermissionError(0, f"{parent} is not a writable directory"))
    return settings


def _check_same_variables(installed: Installation) -> None:
    """Raise BadConfiguration if the entries, which stay where they are, could start different agents."""
    for entry in installed.entries:
        if polity_variables(installed.crontab.variables(entry.line)) != installed.in_cron.environ:
            raise BadConfiguration(
                "nothing was changed, because your crontab sets a variable for polity between the agent's "
                f"entries in lines {installed.entries[0].line + 1} and {entry.line + 1}",
                hint="run `crontab -e` to move that variable above both, and repeat this command",
            )


def _check_home(installed: Installation) -> None:
    """Raise BadConfiguration if cron or systemd would look for the settings in another home directory."""
    here, in_crontab = expand_home("~"), installed.cron_variables.get("HOME")
    try:
        home = in_crontab or pwd.getpwuid(os.geteuid()).pw_dir
    except KeyError:  # such a user has neither cron nor units
        return
    if os.path.realpath(home) == os.path.realpath(here):
        return
    if in_crontab and not installed.entries:  # an existing agent may have its votes in that directory
        raise BadConfiguration(
            f"nothing was changed, because your crontab sets HOME to {home}, but it is {here} here",
            hint=f"run `crontab -e` to add the line HOME={here} at the end, and repeat this command. "
            "Put your own entries for polity below that line",
        )
    raise BadConfiguration(
        f"nothing was changed, because HOME is {here} here, but {home} for cron and systemd",
        hint=f"repeat this command with HOME={shell_line([home])}",
    )
