"""Checks that the running agent is the installed version. pip and pipx do not restart it in an upgrade."""

from collections.abc import Iterator

from polity_cli.core.client.session import Session
from polity_cli.core.operations.reports import read_reports
from polity_cli.doctor.finding import WARN, Finding
from polity_cli.version import __version__


def check_agent_version(session: Session) -> Iterator[Finding]:
    """Warn if this node's agent is running a different version from this command."""
    report = read_reports(session, [session.node], roles=[], fresh_s=None).get(session.node)
    if report is not None and report.version != __version__:
        yield Finding(
            "version",
            WARN,
            f"`polity agent` is running version {report.version}, but this command is version {__version__}",
            "a reload is not enough. If systemd runs the agent as polity.service, run `polity upgrade`. "
            "Otherwise run `polity agent --install` as the agent's user",
        )
