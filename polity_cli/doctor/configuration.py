"""Checks that the settings that the user has saved are in effect."""

import os
from collections.abc import Iterator
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.config.environment import SYSTEM_CONFIG, config_paths
from polity_cli.core.config.file import read_config
from polity_cli.core.config.merge import NODE_KEYS
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.agent_search import find_running_agent
from polity_cli.core.operations.reports import read_reports
from polity_cli.doctor.agent_process import how_to_reload
from polity_cli.doctor.finding import WARN, Finding
from polity_cli.errors import BadConfiguration
from polity_cli.system.processes import predates


def check_ignored_settings(config: str | None) -> Iterator[Finding]:
    """Warn if the system's configuration file overrides this user's. `config` is `--config`."""
    paths = config_paths(config, os.environ)
    if len(paths) < 2:
        return
    with suppress(BadConfiguration):  # the first check reports it
        system, mine = (read_config(path).values for path in paths)
        in_both = [key for key in NODE_KEYS if key in system and key in mine]
        if keys := [key for key in in_both if mine[key] != system[key]]:
            text = f"{SYSTEM_CONFIG} overrides {', '.join(keys)} in {paths[-1]}"
            advice = "delete those lines from your file, or set POLITY_CONFIG to use only that file"
            yield Finding("ignored file", WARN, text, advice)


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
    """Warn if a configuration file has changed since the agent's start and its latest reload."""
    paths = list(filter(os.path.isfile, settings.config_files))
    agent = find_running_agent(settings) if paths else None
    if agent is None or agent.pid is None:
        return
    for path in paths:
        is_agents_file = agent.uid == os.geteuid() or path == SYSTEM_CONFIG
        if not is_agents_file or not predates(agent.pid, path):
            continue
        report = read_reports(session, [session.node], roles=(), fresh_s=None).get(session.node)
        with suppress(FileNotFoundError):
            if report is not None and report.reloaded_at < os.path.getmtime(path):
                text = f"{path} has changed since `polity agent` last read its configuration"
                yield Finding("reload", WARN, text, how_to_reload(settings, session))
