"""Checks for `polity doctor` that cron or systemd would still start an installed agent after a reboot."""

from collections.abc import Iterator
from glob import glob

from polity_cli.agent.install.cron_daemon import is_cron_running
from polity_cli.agent.install.crontab import Crontab, is_agent_entry, read_crontab
from polity_cli.core.config.agent_records import INSTALLED, read_record, record_path, rpc_port
from polity_cli.core.config.agent_units import enabled_unit
from polity_cli.core.config.settings import Settings
from polity_cli.doctor.finding import WARN, Finding
from polity_cli.errors import PolityError, Unfit
from polity_cli.system import unit_files


def check_restart(settings: Settings) -> Iterator[Finding]:
    """Warn if this user has installed the agent, and another tool has since removed what starts it."""
    command = read_record(record_path(INSTALLED, settings.namespace, settings.rpc_addr))
    if command and not enabled_unit(settings) and (cause := _why_cron_starts_no_agent(settings)):
        yield Finding(
            "restart",
            WARN,
            f"nothing will start the agent after a crash or a reboot: {cause}",
            f"run `{command}`. If another tool writes your crontab, add the agent's entries there too",
        )


def _why_cron_starts_no_agent(settings: Settings) -> str:
    if not is_cron_running():
        return "cron is not running, and no systemd unit is enabled"
    # Root may have taken the entries over.
    system_crontabs = map(unit_files.read, ("/etc/crontab", *glob("/etc/cron.d/*")))
    if any(is_agent_entry(line) for text in system_crontabs for line in text.split("\n")):
        return ""
    try:
        text = read_crontab()
    except Unfit as error:
        return str(error)
    try:
        targets = [
            (entry.command.namespace, rpc_port(entry.command.rpc_addr)) for entry in Crontab(text).entries
        ]
    except PolityError:
        return ""  # an entry starts some agent, in a way that the user has written
    has_entry = (settings.namespace, rpc_port(settings.rpc_addr)) in targets
    return "" if has_entry else "your crontab has no entry for it"
