"""Implements `polity agent`, which installs, runs, reloads or stops the daemon.

Cron runs `--detach` every minute, so the daemon's modules are imported only when an agent is missing.
"""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import click

from polity_cli.agent.launch import AgentLaunch
from polity_cli.agent.restart import record_redirect, record_state_dir
from polity_cli.cli.common.options import Command, Location, with_location
from polity_cli.cli.common.terminal import print_error, printable, say, write_answer
from polity_cli.core.config.agent_warnings import cron_warnings, state_dir_warning
from polity_cli.core.config.environment import standard_state_dir
from polity_cli.core.config.settings import FEWEST_VOTERS, Settings, load
from polity_cli.core.consensus.voter_list import MAX_VOTERS
from polity_cli.core.transport.presence import ask_presence
from polity_cli.errors import BadInput
from polity_cli.system import reload_socket
from polity_cli.system.signals import kill_children_on_fatal_signals
lazy from polity_cli.agent import detach, detach_report
lazy from polity_cli.agent.components import Components
lazy from polity_cli.agent.daemon import serve
lazy from polity_cli.agent.install import installer
lazy from polity_cli.agent.reload import reload_agent
lazy from polity_cli.agent.stop import stop_agent

_RESTART_HINT = "to restart the agent, run `polity agent --stop`, and then `polity agent --install`"
_COMMAND_HINTS = {
    "stop": "to stop a detached agent, run `polity agent --stop`",
    "start": "to start the agent and keep it running, run `polity agent --install`",
    "restart": _RESTART_HINT,
    "install": "run `polity agent --install`",
    "uninstall": "run `polity agent --uninstall`",
    "reload": "to reload the configuration, run `polity agent --reload`",
    "status": "`polity doctor` shows whether the agent is running",
}
"""The subcommands that people guess from other daemons."""


def _explain_extra_arguments(word: str, *_: str) -> BadInput:
    return BadInput(
        f"`polity agent` takes only options, not {word!r}",
        hint=_COMMAND_HINTS.get(word, "see `polity agent --help`"),
    )


@click.command(
    cls=Command,
    short_help="Run polity's daemon next to the Serf agent.",
    exits=(2, 7, 8),
    example="polity agent --install",
    explain_extra_arguments=_explain_extra_arguments,
)
@click.option(
    "--install",
    is_flag=True,
    help="Start the agent in the background, and have cron or else systemd restart it after a crash or a "
    "reboot. A first installation implies --vote --expect 3, and a later one keeps the earlier options. "
    "Repeat it to restart the agent after an upgrade, or with other options.",
)
@click.option(
    "--uninstall",
    is_flag=True,
    help="Remove the agent's cron entries or unit, and stop it. The node's votes and settings are kept.",
)
@click.option("--vote", is_flag=True, help="Let this node vote, without changing Serf's configuration.")
@click.option(
    "--expect",
    type=int,
    metavar="N",
    help="With --vote: bootstrap a new cluster as soon as N such agents are up, and never with fewer. N must "
    f"be at least 3, and more than half of the nodes if Serf is starting too. With more than {MAX_VOTERS} "
    "nodes, first start three, and run `polity found --expect 3`.",
)
@click.option(
    "--zone",
    metavar="NAME",
    help="This node's availability zone or rack. Given at least three, the agents spread the votes to "
    "survive losing one. Overrides POLITY_ZONE and the setting zone.",
)
@click.option(
    "--detach",
    is_flag=True,
    help="Start the agent in the background, unless the node has a running agent or an enabled systemd unit "
    "for one. On a terminal, report the result.",
)
@click.option(
    "--stop",
    is_flag=True,
    help="Stop this node's detached agent, if it has one, and wait up to 20 seconds for its exit. Cron "
    "starts it again within a minute, unless you use --uninstall instead.",
)
@click.option(
    "--check", is_flag=True, help="Only check the configuration, and show which roles the agent requests."
)
@click.option(
    "--reload",
    is_flag=True,
    help="Make the running agent read its configuration file again, and wait for the result.",
)
@with_location
def agent(
    install: bool,
    uninstall: bool,
    vote: bool,
    expect: int | None,
    zone: str | None,
    detach: bool,
    stop: bool,
    check: bool,
    reload: bool,
    location: Location,
) -> int:
    """Run polity's daemon until SIGTERM or SIGINT stops it with exit code 0.

    To add leader election to a running Serf cluster, run `polity agent --install` on at least three nodes.
    It needs no root, and saves Serf's RPC address and token for your own cron entries. It exits with status
    8 if neither cron nor systemd can restart the agent.

    --vote sets the Serf tag polity=voter, and restores it when Serf restarts or reloads. Without it, the node
    votes only if it already has that tag or is already a voter. Up to five such nodes vote. The others are
    spares, which replace voters that fail or leave. Without --expect, the first election bootstraps the
    cluster, which needs every one of these nodes.

    Always start the agent as the same user, because it stores its votes in that user's state directory. If
    the node already has an agent for this namespace, a second one exits with status 8, or with 0 if you use
    --detach.

    The agent also adds and removes voters as the cluster changes, reports changes as configured in the
    [watch] table, and takes over the roles whose [roles.NAME] table enables failover. It notifies systemd
    when it is ready (Type=notify). --reload or SIGHUP reloads its configuration; if that has an error, the
    agent logs the error and keeps the old configuration.
    """
    if expect is not None:
        _check_expect(expect, vote or install or uninstall)
    if install or uninstall:
        if (install and uninstall) or stop or check or reload or (uninstall and detach):
            raise BadInput(
                f"--{'install' if install else 'uninstall'} cannot be combined with another action, such as "
                "--stop or --reload",
                hint="see `polity agent --help`",
            )
        given = {"vote": "" if vote else None, "expect": expect, "zone": zone, **location._asdict()}
        options = {key: str(value) for key, value in given.items() if value is not None}
        return _install(options) if install else _uninstall(options)
    if stop and (detach or check or reload):
        raise BadInput(
            "--stop cannot be combined with --detach, --check or --reload",
            hint=_RESTART_HINT,
        )
    if detach and reload:
        raise BadInput("--detach and --reload cannot be combined", hint="run `polity agent --reload`")
    load_settings = partial(load, zone=zone, **location._asdict())
    serve = partial(_serve, load_settings, vote, expect or 0)
    if check:
        for policy in load_settings().roles:
            _show(policy.summary)
    elif reload:
        _reload(load_settings())
    elif detach:
        _detach(load_settings, serve, location)
    elif stop:
        _stop(load_settings())
    else:
        _record_xdg_state_dir(load_settings)
        serve(AgentLaunch())
    return 0


def _install(options: dict[str, str]) -> int:
    problems = installer.install(options, _show)
    for problem in problems:
        if isinstance(problem, installer.NotInstalled):
            raise problem
        print_error(problem)
    return 0


def _uninstall(options: dict[str, str]) -> int:
    installer.uninstall(options, _show)
    return 0


def _show(line: str) -> None:
    write_answer(printable(line))


def _record_xdg_state_dir(load_settings: Callable[[], Settings]) -> None:
    """Let cron find the votes of an agent that was first tried in the foreground."""
    folder = standard_state_dir(os.environ)
    if folder != standard_state_dir({}) and (settings := load_settings()).state_dir == folder:
        with suppress(OSError):
            if ask_presence(settings) is None:
                record_state_dir(settings, folder)


def _serve(load_settings: Callable[[], Settings], vote: bool, expect: int, launch: AgentLaunch) -> None:
    kill_children_on_fatal_signals()
    serve(load_settings, Components, launch, sets_voter_tag=vote, expect=expect)


def _detach(
    load_settings: Callable[..., Settings], serve: Callable[[AgentLaunch], None], location: Location
) -> None:
    settings = load_settings()
    has_terminal = sys.stderr is not None and sys.stderr.isatty()
    running = ask_presence(settings)
    if running is None or running.is_stopping or has_terminal:
        is_chosen = has_terminal or bool(location.namespace or os.environ.get("POLITY_NAMESPACE"))
        result = detach.ensure_agent(
            settings, serve, lambda text: say(f"polity: {text}"), is_chosen=is_chosen
        )
        if result is None:  # this process was the agent
            return
        running = result.agent
        if has_terminal:
            for line in detach_report.describe(result, settings):
                say(line)

    if running.log and running.uid == os.geteuid():
        with suppress(OSError):  # `cron_warnings` reports it if that matters
            record_state_dir(settings, os.path.dirname(running.log))
            record_redirect(settings, load_settings)
            settings = load_settings() if os.path.dirname(running.log) != settings.state_dir else settings

    # If the agent has another directory than this shell, saving the shell's would lose the votes.
    if warning := state_dir_warning(settings, running.log, running.uid):
        print_error(warning)
    elif has_terminal and running.log:
        for warning in cron_warnings(settings, load_settings):
            print_error(warning)


def _stop(settings: Settings) -> None:
    stopped = stop_agent(settings)
    if stopped is None:
        write_answer(printable(f"found no agent for Serf at {settings.rpc_addr}"))
        return
    write_answer(printable(f"stopped the agent, {stopped.process}"))
    # Another user's agent restarts with that user's settings.
    if stopped.uid == os.geteuid() and (warning := state_dir_warning(settings, stopped.log, stopped.uid)):
        print_error(warning)


def _check_expect(expect: int, vote: bool) -> None:
    if not vote:
        raise BadInput(
            "--expect needs --vote", hint="add --vote, or omit --expect on a node that never votes"
        )
    if expect < FEWEST_VOTERS:
        raise BadInput(
            f"--expect must be at least {FEWEST_VOTERS}, because a smaller cluster survives no failure",
            hint="for a smaller cluster, omit --expect and see `polity found --help`",
        )


def _reload(settings: Settings) -> None:
    pid = os.environ.get("MAINPID", "")  # systemd sets it for ExecReload=
    if pid.isdecimal() and int(pid):
        reload_socket.request(int(pid))
        return
    write_answer(printable(f"reloaded the agent, {reload_agent(settings).process}"))
