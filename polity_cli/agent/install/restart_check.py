"""Checks for `polity doctor` that cron or systemd would still start an installed agent after a reboot."""

import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from glob import glob

from polity_cli.agent.install import unit
from polity_cli.agent.install.crontab import CronEntry, Crontab, is_agent_entry
from polity_cli.core.config.agent_records import INSTALLED, read_record, record_path, rpc_port
from polity_cli.core.config.agent_units import enabled_unit
from polity_cli.core.config.settings import Settings
from polity_cli.doctor.finding import FAIL, WARN, Finding
from polity_cli.errors import PolityError, Unfit
from polity_cli.jobs.schedulers.cron.cron_daemon import is_cron_running, why_broken
from polity_cli.system import unit_files
from polity_cli.system.crontab import read_crontab

_PROBLEM = "nothing will start the agent after a crash or a reboot"


def check_restart(settings: Settings) -> Iterator[Finding]:
    """Report if this user has installed the agent, and what starts it has since been removed or broken."""
    command = read_record(record_path(INSTALLED, settings.namespace, settings.rpc_addr))
    if not command:
        return
    if agent_unit := enabled_unit(settings):
        with suppress(ValueError):  # the unit is not ours
            program, _ = unit.command_line_of(agent_unit.name)
            yield from _check_program(shlex.join(program), {}, agent_unit.name, command)
    else:
        yield from _check_cron(settings, command)


def _check_cron(settings: Settings, command: str) -> Iterator[Finding]:
    if not is_cron_running():
        yield _not_started("cron is not running, and no systemd unit is enabled", command)
        return
    # Root may have taken the entries over.
    system_crontabs = map(unit_files.read, ("/etc/crontab", *glob("/etc/cron.d/*")))
    if any(is_agent_entry(line) for text in system_crontabs for line in text.split("\n")):
        return
    try:
        text = read_crontab()
    except Unfit as error:
        yield _not_started(str(error), command)
        return
    try:
        crontab = Crontab(text)
        entries = {entry.program: entry for entry in crontab.entries if _is_for(entry, settings)}
    except PolityError:
        return  # an entry starts some agent, in a way that the user has written
    if not entries:
        yield _not_started("your crontab has no entry for it", command)
    for program, entry in entries.items():
        variables = crontab.variables(entry.line) | entry.variables
        yield from _check_program(program, variables, "your crontab", command)


def _is_for(entry: CronEntry, settings: Settings) -> bool:
    is_same_serf = rpc_port(entry.command.rpc_addr) == rpc_port(settings.rpc_addr)
    return is_same_serf and entry.command.namespace == settings.namespace


def _not_started(cause: str, command: str) -> Finding:
    advice = f"run `{command}`. If another tool writes your crontab, add the agent's entries there too"
    return Finding("restart", WARN, f"{_PROBLEM}: {cause}", advice)


def _check_program(program: str, variables: Mapping[str, str], place: str, command: str) -> Iterator[Finding]:
    if cause := why_broken(program, variables):
        yield Finding(
            "restart",
            FAIL,
            f"{_PROBLEM}: {place} runs {program}, but that program or its Python is gone or broken ({cause})",
            f"run `{command}`, with a polity that is installed permanently, not in a cache",
        )
