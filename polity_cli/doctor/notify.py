"""Checks whether the [notify] settings are in effect, without sending a message."""

import os
from collections.abc import Iterator

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.reports import read_reports
from polity_cli.doctor.agent_process import how_to_reload, how_to_start
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.monitoring.notify import peers
from polity_cli.monitoring.notify.channel import read_url
from polity_cli.monitoring.status.node_problems import notification_fault
from polity_cli.roles.watch.sinks import DeliveryFailed

_CONFIGURE_VOTERS_HINT = (
    "add the same [notify] table to polity.toml on every voter, and reload `polity agent` there; "
    "`polity doctor` on that node then shows the command"
)


def check_notify(settings: Settings, session: Session) -> Iterator[Finding]:
    """Check the [notify] table, if this node has one. Raises SerfError."""
    if settings.notify is None:
        return
    for path in filter(None, (settings.notify.url_file, settings.notify.heartbeat_url_file)):
        try:
            if os.access(path, os.R_OK) or not os.path.exists(path):  # perhaps only the agent may read it
                read_url(path)
        except DeliveryFailed as error:
            yield Finding(
                "notify",
                WARN,
                str(error),
                f"save the URL in that file, and {how_to_reload(settings, session)}",
            )
    yield Finding("notify", *_check_senders(settings, session))


def _check_senders(settings: Settings, session: Session) -> tuple[str, str, str]:
    node, voters = session.node, peers.living_voters(session)
    if settings.direct is not None and not settings.direct.enabled:
        text = "without direct connections, each voter sends its own copy of every notification"
        return WARN, text, "remove enabled = false from the [direct] table"
    senders = sorted(peers.ask(session, {node, *voters})[0])
    report = read_reports(session, [node], roles=(), fresh_s=None).get(node)
    if report and (text := notification_fault(node, report)):
        return WARN, text, f"once `polity notify test` succeeds, {how_to_reload(settings, session)}"
    if node in voters and node not in senders and not (senders and peers.has_notifications(session, node)):
        if report is None:
            text = f"{node} sends no notifications, because `polity agent` does not answer there"
            has_vote_option = any(member.name == node and member.auto for member in session.members())
            start = how_to_start(settings, has_vote_option=has_vote_option)
            if not has_vote_option:
                start += "; this is also safe on a node that uses polity-hook"
            return WARN, text, start
        return (
            WARN,
            f"`polity agent` on {node} has not read the [notify] table yet",
            how_to_reload(settings, session),
        )
    if not senders:
        return (
            WARN,
            f"no voter sends notifications, and {node} cannot send them because it is not a voter",
            _CONFIGURE_VOTERS_HINT,
        )
    if len(senders) == 1 < len(voters):
        return (
            WARN,
            f"only {senders[0]} sends notifications, so you will not be notified if that node fails",
            _CONFIGURE_VOTERS_HINT,
        )
    return OK, f"notifications are sent by one of: {', '.join(senders)}", ""
