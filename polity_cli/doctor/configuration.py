"""Checks that the settings that the user has saved are in effect."""

import os
from collections.abc import Iterator
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.config.environment import SYSTEM_CONFIG
from polity_cli.core.config.hidden_file import find_hidden_file
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.agent_search import find_running_agent
from polity_cli.core.operations.reports import read_reports
from polity_cli.doctor.agent_process import how_to_reload
from polity_cli.doctor.finding import WARN, Finding
from polity_cli.system.processes import predates


def check_hidden_file(config: str | None) -> Iterator[Finding]:
    """Warn if the system's configuration file hides this user's. `config` is `--config`."""
    if hidden := find_hidden_file(config):
        advice = f"{hidden.hint}. If you no longer need your file, delete it"
        yield Finding("ignored file", WARN, hidden.text, advice)


def check_http(settings: Settings, session: Session) -> Iterator[Finding]:
    """Warn if the agent does not listen at the address in its [http] table.

    Only the agent can tell, because another node or program may answer at that address.
    """
    if settings.http is None:
        return
    report = read_reports(session, [session.node], roles=(), fresh_s=None).get(session.node)
    if report is not None and report.http_error:
        advice = (
            "set `listen` in [http] to an address of this machine and a free port, and "
            f"{how_to_reload(settings, session)}"
        )
        yield Finding("http", WARN, f"`polity agent` {report.http_error}", advice)


def check_reloaded(settings: Settings, session: Session) -> Iterator[Finding]:
    """Warn if the configuration file has changed since the agent's start and its latest reload."""
    path = settings.config
    if path is None or not os.path.isfile(path):
        return
    agent = find_running_agent(settings)
    if agent is None or agent.pid is None or not predates(agent.pid, path):
        return
    if agent.uid != os.geteuid() and path != SYSTEM_CONFIG:
        return  # the agent reads its own user's file
    report = read_reports(session, [session.node], roles=(), fresh_s=None).get(session.node)
    with suppress(FileNotFoundError):
        if report is not None and report.reloaded_at < os.path.getmtime(path):
            text = f"{path} has changed since `polity agent` last read its configuration"
            yield Finding("reload", WARN, text, how_to_reload(settings, session))
