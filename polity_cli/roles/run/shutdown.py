"""Handles a system shutdown in a run: prevents failovers to this node, and logs why the work stopped."""

import signal

from polity_cli.core.client.client import Client
from polity_cli.core.config.only_if import check_failed
from polity_cli.core.wire.report import ShutdownNotice
from polity_cli.roles.run import reasons
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.work import Ended
from polity_cli.system import systemd

SHUTDOWN_HINT = "it becomes a standby again after the shutdown"
_SYSTEMD_TIMEOUT_S = 1.0
"""The timeout for querying systemd, which delays the release of the role. It usually takes milliseconds."""


def with_stop_cause(ended: Ended) -> Ended:
    """Return `ended`, with a system shutdown as its cause if that is why SIGTERM arrived."""
    if (
        ended.stopped_by == signal.SIGTERM
        and systemd.is_running()
        and systemd.is_shutting_down(_SYSTEMD_TIMEOUT_S)
    ):
        return ended._replace(stop_cause=reasons.stopped_at_shutdown(ended.code))
    return ended


def check_no_shutdown(
    spec: RunSpec, node: str, reporter: Reporter, client: Client, *, ask_systemd: bool
) -> None:
    """Raise NotFit if a service must not start because of a shutdown. Shutdown scripts may still take locks.

    `ask_systemd` covers a node without an agent, and a notice that is still on its way. It starts a process,
    which the library does not do in its caller's program.
    """
    if not spec.is_service:
        return
    notice, _ = reporter.shutdown_notice()
    may_ask = ask_systemd and not spec.is_block
    if notice is None and may_ask and client.dialer.is_shutting_down():
        notice = ShutdownNotice.NODE
    if notice is not None:
        raise check_failed(
            f"{node} does not take over {spec.role}: {notice.text}", notice.text, SHUTDOWN_HINT
        )
