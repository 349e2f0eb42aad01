"""Implements `polity agent`, which starts or stops the daemon, or checks or reloads its configuration.

Cron runs `--detach` every minute, so the daemon's modules are imported only when an agent is missing.
"""

import os
import sys
from collections.abc import Callable
from functools import partial

import click

from polity_cli.agent.launch import AgentLaunch
from polity_cli.cli.common.options import Command, Location, with_location
from polity_cli.cli.common.terminal import print_error, printable, say, write_answer
from polity_cli.core.config.agent_warnings import cron_warnings, state_dir_warning
from polity_cli.core.config.hidden_file import find_hidden_file
from polity_cli.core.config.settings import FEWEST_VOTERS, Settings, load
from polity_cli.core.transport.presence import ask_presence
from polity_cli.core.wire.voter_list_codec import MAX_VOTERS
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.system import reload_socket
from polity_cli.system.signals import kill_children_on_fatal_signals

_COMMAND_HINTS = {
    "stop": "to stop a detached agent, run `polity agent --stop`",
    "start": "to start the agent in the background, run `polity agent --vote --detach`",
    "restart": "to restart a detached agent, run `polity agent --stop`, and then start it again",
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
    example="polity agent --vote --expect 3 --detach",
    explain_extra_arguments=_explain_extra_arguments,
)
@click.option("--vote", is_flag=True, help="Let this node vote, without changing Serf's configuration.")
@click.option(
    "--expect",
    type=int,
    metavar="N",
    help="With --vote: bootstrap a new cluster as soon as N such agents are up, and never with fewer. N must "
    f"be at least 3, and more than half of the nodes that start together. With more than {MAX_VOTERS} nodes, "
    "first start three, and run `polity found --expect 3`.",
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
    "starts it again within a minute, unless you first remove its lines from the crontab.",
)
@click.option("--check", is_flag=True, help="Only check the configuration, as --reload does first.")
@click.option(
    "--reload",
    is_flag=True,
    help="Make the running agent read its configuration file again, and wait for the result.",
)
@with_location
def agent(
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

    To add leader election to a running Serf cluster, start `polity agent --vote` on at least three nodes. It
    needs neither root nor systemd. The option sets the Serf tag polity=voter, and restores it when Serf
    restarts or reloads. Without it, the node votes only if it already has that tag or is already a voter.
    Always start the agent as the same user, because it stores its votes in that user's state directory. If
    the node already has an agent for this namespace, the command exits with status 8, or with 0 if you use
    --detach. Neither changes that agent. To change the options of a detached agent, use --stop first. Run
    --detach from cron, at boot and every minute, to restart an agent that has died.

    Up to five such nodes vote. The others are spares, which replace voters that fail or leave.

    Without --expect, the first election bootstraps the cluster, which needs every one of these nodes. Use
    --expect if that election may come after a failure. It has no effect on an existing cluster.

    The agent also adds and removes voters as the cluster changes, reports changes as configured in the
    [watch] table, and takes over the roles that have a [roles.NAME] table. It notifies systemd when it is
    ready (Type=notify). --reload or SIGHUP reloads its configuration; if that has an error, the agent logs
    the error and keeps the old configuration.
    """
    if expect is not None:
        _check_expect(expect, vote)
    if stop and (detach or check or reload):
        raise BadInput(
            "--stop cannot be combined with --detach, --check or --reload",
            hint="to restart the agent, run `polity agent --stop`, and then start it again",
        )
    if detach and reload:
        raise BadInput("--detach and --reload cannot be combined", hint="run `polity agent --reload`")
    load_settings = partial(load, zone=zone, **location._asdict())
    serve = partial(_serve, load_settings, vote, expect or 0)
    if check:
        load_settings()
        _warn_of_hidden_file(location)
    elif reload:
        _warn_of_hidden_file(location)
        _reload(load_settings())
    elif detach:
        _detach(load_settings, serve, location)
    elif stop:
        _stop(load_settings())
    else:
        _warn_of_hidden_file(location)
        serve(AgentLaunch())
    return 0


def _serve(load_settings: Callable[[], Settings], vote: bool, expect: int, launch: AgentLaunch) -> None:
    from polity_cli.agent.components import Components  # noqa: PLC0415 - see the top of this file
    from polity_cli.agent.daemon import serve  # noqa: PLC0415 - see the top of this file

    kill_children_on_fatal_signals()
    serve(load_settings, Components, launch, sets_voter_tag=vote, expect=expect)


def _detach(
    load_settings: Callable[..., Settings], serve: Callable[[AgentLaunch], None], location: Location
) -> None:
    settings = load_settings()
    has_terminal = sys.stderr is not None and sys.stderr.isatty()
    running = ask_presence(settings)
    if running is None or running.is_stopping or has_terminal:
        from polity_cli.agent import detach, detach_report  # noqa: PLC0415 - see the top of this file

        result = detach.ensure_agent(settings, serve, lambda text: say(f"polity: {text}"))
        if result is None:  # this process was the agent
            return
        running = result.agent
        if has_terminal:
            for line in detach_report.describe(result, settings):
                say(line)
        if has_terminal or result.is_new:  # cron must not send a mail every minute
            _warn_of_hidden_file(location)

    # If the agent has another directory than this shell, saving the shell's would lose the votes.
    if warning := state_dir_warning(settings, running.log, running.uid):
        location.explain(warning)
        print_error(warning)
    elif has_terminal and running.log:
        for warning in cron_warnings(settings, load_settings):
            print_error(warning)


def _stop(settings: Settings) -> None:
    from polity_cli.agent.stop import stop_agent  # noqa: PLC0415 - see the top of this file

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
    from polity_cli.agent.reload import reload_agent  # noqa: PLC0415 - see the top of this file

    write_answer(printable(f"reloaded the agent, {reload_agent(settings).process}"))


def _warn_of_hidden_file(location: Location) -> None:
    if hidden := find_hidden_file(location.config):
        print_error(BadConfiguration(hidden.text, hint=hidden.hint))
