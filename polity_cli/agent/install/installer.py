"""Installs the agent so that it survives crashes and reboots, and removes it again.

An installation saves the settings, then writes the cron entries or the unit, and then starts the agent. Each
step can be repeated, so a second call completes an interrupted one.
"""

import os
import subprocess
from collections.abc import Callable
from contextlib import closing, suppress
from ipaddress import ip_address

from polity_cli.agent.install import unit
from polity_cli.agent.install.command import (
    AgentCommand,
    Options,
    arguments_of,
    command_of_process,
    install_command,
    polity_variables,
    with_absolute_paths,
)
from polity_cli.agent.install.existing import Installation, find_installation, other_setup
from polity_cli.agent.install.plan import InstallPlan, plan_installation, wanted_command, with_serf_user
from polity_cli.agent.install.saved_settings import apply_change, cannot_save
from polity_cli.agent.restart import record_installation, record_state_dir
from polity_cli.agent.stop import identify_agent, stop_agent
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import current_roles, node_name, open_ledger, tenure_in
from polity_cli.core.config.agent_records import recorded_state_dir
from polity_cli.core.config.agent_target import target_at
from polity_cli.core.config.agent_units import AgentUnit
from polity_cli.core.config.paths import expand_home
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.voter_tags import tag_deletion
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.core.transport.presence import installation_id
from polity_cli.core.transport.served_serf import own_member
from polity_cli.core.voter.ledger_files import check_not_remote, ledgers_in, stored_node_name
from polity_cli.core.voter.non_voter import is_listed
from polity_cli.errors import PolityError, SerfTimeout, SerfUnreachable, SerfUntrusted, Unfit
from polity_cli.jobs.schedulers.choice import stored_jobs
from polity_cli.jobs.schedulers.cron.cron_daemon import is_cron_running
from polity_cli.serf.process import bound_host
from polity_cli.system.crontab import CronUnavailable, check_rewritable, editing, write_crontab
from polity_cli.system.programs import own_program, which
from polity_cli.system.shell import shell_line
from polity_cli.system.waits import waiting_for

type Report = Callable[[str], object]
"""Shows a line to the user."""


def install(options: Options, report: Report) -> list[PolityError]:
    """Install and start the agent with these options, and return the warnings. Raises PolityError."""
    request = _request(options)
    with editing(expand_home("~")):
        installed = find_installation(request)
        wanted = wanted_command(request, installed)
        if setup := other_setup(wanted):
            report(f"nothing was changed: {setup}")
            return []
        old = _installed_settings(installed, wanted.settings())
        running = identify_agent(old)
        _check_replaceable(running, installed)
        plan = plan_installation(request, wanted, installed, running)
        plan = with_serf_user(plan, installed)
        serf_status, warnings = _ask_serf(plan.settings, old if running else None)
        words = [*own_program(), "agent", *arguments_of(plan.options), "--detach"]
        new_crontab = installed.crontab.with_agent(installed.entries, words)
        if new_crontab != installed.crontab.text and not unit.is_installed(
            unit.unit_for(installed.namespace)
        ):
            check_rewritable(installed.crontab.text)

        is_changed = _save(plan, report)
        agent_unit, problem = _keep_running(plan, installed, new_crontab, report)
        if running and not is_changed and _is_up_to_date(running, plan, installed, agent_unit):
            report(f"the agent is already running as {running.process}, with this version and these options")
        else:
            if running and running.log:
                stop_agent(old)
            if agent_unit:
                unit.restart_unit(agent_unit)
            else:
                _start_detached(words, installed)
            _report_start(plan.settings, agent_unit, "restarted" if running else "started", report)
    report(serf_status)
    if which("openssl") is None:
        warnings.append(Unfit("the agents need `openssl` to reach each other", hint="install that package"))
    return [*warnings, problem] if problem else warnings


def uninstall(options: Options, report: Report) -> None:
    """Remove the cron entries or the unit, and stop the agent. Raises PolityError."""
    request = _request(options)
    with editing(expand_home("~")):
        installed = find_installation(request)
        wanted = wanted_command(request, installed)
        if not installed.commands and (setup := other_setup(wanted)):
            report(f"nothing was changed: {setup}")
            return
        agent_unit = unit.unit_for(installed.namespace)
        has_unit = unit.is_installed(agent_unit)
        if installed.cron_error and not has_unit and not isinstance(installed.cron_error, CronUnavailable):
            raise Unfit(
                f"nothing was changed, because {installed.cron_error}",
                hint="repeat this command when `crontab -l` works",
            )
        if installed.cron_error and which("crontab"):
            report(f"did not check your crontab, because {installed.cron_error}")
        settings = _installed_settings(installed, wanted.location())
        if installed.entries:
            write_crontab(installed.crontab.text, installed.crontab.without(installed.entries))
            report("removed the agent's entries from your crontab")
        if has_unit:
            unit.remove_unit(agent_unit)
            report(f"stopped and removed the systemd unit {agent_unit.name}")
        with suppress(OSError):
            record_installation(settings, "")
        _report_jobs(settings, report)
        is_left_to_unit = installed.commands and other_setup(wanted)
        running = identify_agent(settings)
        if running and _is_another_users(running):  # whose own crontab would start it again
            if not installed.commands:
                _check_replaceable(running, installed)
            report(f"did not stop the agent, {running.process}, which belongs to another user")
        elif running and (running.log or not is_left_to_unit):
            stop_agent(settings)
            report(f"stopped the agent, {running.process}")
        elif not installed.commands:
            report(f"found no agent for Serf at {settings.rpc_addr}")
            return
    report(f"kept this node's votes in {settings.state_dir}")
    if not is_left_to_unit:
        _report_vote_and_roles(settings, report)
    if installed.commands:
        report(f"to install the agent again, run `{install_command(installed.command.options)}`")
    if not is_left_to_unit:
        file = wanted.explicit("rpc_auth_file")
        command = tag_deletion(settings.namespace, settings.rpc_addr, file if os.path.exists(file) else "")
        report(f"to remove polity from this node for good, finish with `{command}`")


class NotInstalled(Unfit):
    """The agent is running, but nothing will start it after a crash or a reboot."""


def _request(options: Options) -> AgentCommand:
    return AgentCommand(with_absolute_paths(options, os.getcwd()), polity_variables(os.environ))


def _installed_settings(installed: Installation, wanted: Settings) -> Settings:
    """Return settings with which to find the running agent, whose Serf address may be about to change."""
    if installed.commands and not identify_agent(wanted):
        return wanted._replace(rpc_addr=installed.command.rpc_addr)
    return wanted


def _is_another_users(running: RunningAgent) -> bool:
    return running.uid not in (None, os.geteuid())


def _check_replaceable(running: RunningAgent | None, installed: Installation) -> None:
    if running is None:
        return
    problem = f"nothing was changed, because the agent, {running.process},"
    if _is_another_users(running):
        raise Unfit(f"{problem} belongs to another user", hint="run this command as that user")
    if not running.has_replied:
        raise Unfit(f"{problem} does not respond", hint=running.kill_hint)
    if running.log is None and not unit.is_installed(unit.unit_for(installed.namespace)):
        raise Unfit(
            f"{problem} runs in the foreground or under another process manager",
            hint="stop it there, and repeat this command",
        )


def _ask_serf(settings: Settings, old: Settings | None) -> tuple[str, list[PolityError]]:
    """Return a line about Serf, and any warning.

    Raises SerfError if the settings are evidently wrong.
    """
    try:
        with connect_to_serf(settings) as serf:
            me = own_member(serf, node_name(serf))
            is_encrypted = serf.stats().get("serf", {}).get("encrypted") == "true"
    except SerfUntrusted:
        raise
    except (SerfUnreachable, SerfTimeout) as error:
        if old and target_at("", old.rpc_addr) != target_at("", settings.rpc_addr):
            with suppress(SerfUnreachable, SerfTimeout), connect_to_serf(old):
                raise Unfit(
                    f"nothing was changed, because Serf answers at {old.rpc_addr}, but not at "
                    f"{settings.rpc_addr}",
                    hint="check --rpc-addr and SERF_RPC_ADDR",
                ) from None
        hint = "the agent keeps trying. If the address is wrong, repeat this command with --rpc-addr"
        if settings.rpc_auth and not settings.rpc_user:
            hint += ". If Serf runs as another user, repeat this command once Serf is up"
        return f"Serf does not answer: {error}; {hint}", []

    warnings: list[PolityError] = []
    hosts = filter(None, (me.addr, bound_host(settings.rpc_addr, me.port)))
    if not is_encrypted and not all(ip_address(host).is_loopback for host in hosts):
        warnings.append(
            Unfit(
                f"Serf has no encryption key, so anyone who can reach its port {me.port} can join the "
                "cluster and move roles",
                hint="create a key with `serf keygen`, set it as encrypt_key in Serf's configuration on "
                "every node, and restart all Serf agents together",
            )
        )
    return f"Serf answers at {settings.rpc_addr} as {me.name}", warnings


def _save(plan: InstallPlan, report: Report) -> bool:
    """Save the settings, and return whether a running agent has to read them."""
    settings, change = plan.settings, plan.change
    is_recorded = recorded_state_dir(settings.namespace, settings.rpc_addr) == settings.state_dir
    try:
        record_state_dir(settings, settings.state_dir)
        record_installation(settings, install_command(plan.options))
    except OSError as error:
        raise cannot_save(error) from None
    apply_change(change)
    if change.token_file:
        report(f"saved Serf's RPC token in {change.token_file}")
    if change.values:
        report(f"saved {', '.join(change.values)} in {change.path}")
    if user := change.values.get("rpc_user"):
        report(f"Serf's user is saved as {user}, which polity trusts with the RPC token")
    if options := shell_line(arguments_of(plan.unsaved)):
        report(f"your other agents also read {change.path}, so your own cron entries need {options}")
    if not is_recorded:
        report(f"this node keeps its votes in {settings.state_dir}")
    return bool(change.token_file or change.values)


def _keep_running(
    plan: InstallPlan, installed: Installation, new_crontab: str, report: Report
) -> tuple[AgentUnit | None, NotInstalled | None]:
    """Install the cron entries, or else the unit. Returns the unit, or the problem if neither works."""
    agent_unit = unit.unit_for(installed.namespace)
    has_unit = unit.is_installed(agent_unit)
    cron_error = installed.cron_error
    if not has_unit and cron_error is None:
        cron_error = Unfit("cron is not running")
        if is_cron_running():
            cron_error = _install_entries(installed, new_crontab, report)
        if cron_error is None:
            return None, None
    try:
        unit.prepare_systemd(agent_unit)
    except Unfit as error:
        if has_unit:
            raise
        if installed.cron_error is None and not is_cron_running():  # the entries work once cron starts
            cron_error = _install_entries(installed, new_crontab, report) or cron_error
        hint = (
            f"{error.hint}, or set up cron"
            if error.hint
            else "install and start cron, and let this user use it"
        )
        problem = f"nothing will restart the agent after a crash or a reboot: {cron_error}, and {error}"
        return None, NotInstalled(problem, hint=f"{hint}. Then run `{install_command(plan.options)}`")

    if unit.install_unit(agent_unit, own_program(), arguments_of(plan.options)):
        reason = f", because {cron_error}" if cron_error and not has_unit else ""
        report(f"installed the systemd unit {agent_unit.name}{reason}")
    if installed.entries:
        with suppress(Unfit):  # the entries start no agent while the unit is enabled
            write_crontab(installed.crontab.text, installed.crontab.without(installed.entries))
            report("removed the agent's entries from your crontab")
    return agent_unit, None


def _install_entries(installed: Installation, new_crontab: str, report: Report) -> Unfit | None:
    """Write the crontab if it differs, and return the error if that fails."""
    if new_crontab != installed.crontab.text:
        try:
            write_crontab(installed.crontab.text, new_crontab)
        except Unfit as error:
            return error
        if installed.entries:
            report("updated the agent's entries in your crontab")
        elif is_cron_running():
            report("added two entries to your crontab, which restart the agent after a crash or a reboot")
        else:
            report("added two entries to your crontab, which take effect once cron runs")
    return None


def _is_up_to_date(
    running: RunningAgent, plan: InstallPlan, installed: Installation, agent_unit: AgentUnit | None
) -> bool:
    """Return whether the running agent is the one that cron or the unit would start now."""
    if (
        running.installation != installation_id()
        or running.is_stopping
        or bool(running.log) == bool(agent_unit)
    ):
        return False
    started = command_of_process(running.pid) if running.pid else None
    if started is None or started.options != plan.options:
        return False
    if agent_unit:
        return True
    # The shell's variables would outrank the saved settings at every reload, and its PATH may find more.
    actual, in_cron = started.environ, installed.agent_environment()
    return actual.get("PATH") == in_cron["PATH"] and polity_variables(actual) == polity_variables(in_cron)


@waiting_for("the agent to start")
def _start_detached(words: list[str], installed: Installation) -> None:
    """Run the command as cron will, so that a missing setting or program shows now, not after a power cut."""
    done = subprocess.run(
        words,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        errors="replace",
        cwd=expand_home("~"),
        env=installed.agent_environment(),
        start_new_session=True,  # Ctrl-C must not leave the node without an agent
    )
    if done.returncode:
        error = PolityError(
            f"the agent is installed, but did not start: {' '.join(done.stderr.split())}",
            hint="correct that and repeat this command, or run `polity agent --uninstall`",
        )
        error.exit_code = done.returncode if done.returncode > 0 else Unfit.exit_code
        raise error


def _report_start(settings: Settings, agent_unit: AgentUnit | None, verb: str, report: Report) -> None:
    agent = identify_agent(settings)
    if agent is None:
        raise Unfit("the agent is installed, but has exited", hint="run `polity doctor`")
    log = f"`{agent_unit.journalctl()}` shows its log" if agent_unit else f"it logs to {agent.log}"
    report(f"{verb} the agent as {agent.process}; {log}")


def _report_jobs(settings: Settings, report: Report) -> None:
    if roles := [job.role for _, job in stored_jobs() if job.belongs_to(settings)]:
        report(f"these jobs remain on this node: {', '.join(roles)}; remove each with `polity job remove`")


def _report_vote_and_roles(settings: Settings, report: Report) -> None:
    """Report the vote and the roles that the node keeps without its agent, according to its own ledger."""
    with suppress(PolityError):
        for name, path in ledgers_in(settings.state_dir, settings.namespace).items():
            check_not_remote(settings.state_dir, settings.namespace, name)
            node = stored_node_name(path)
            with closing(open_ledger(settings.state_dir, settings.namespace, node)) as ledger:
                roles = [role for role in current_roles(ledger) if tenure_in(ledger, role).holder == node]
                is_voter = is_listed(ledger)
            if roles:  # a ledger misses changes while its node has no vote or no agent
                report(f"{node} may still hold {', '.join(roles)}; `polity roles` shows the current holders")
            if is_voter:
                report(f"{node} is still a voter, and counts as a failed one without its agent")
            if roles or is_voter:
                report("to pass that on to other nodes, run `polity leave` now, before Serf restarts")
