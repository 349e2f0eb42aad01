"""Runs failover in a process that `polity-hook` starts when a configured role may need a new holder.

The process waits for any `takeover_delay`, takes over the roles that are due, and exits. Serf delivers member
events to its handlers about a second late, so failover starts a second later than with `polity agent`.
"""

import os
import sys

from polity_cli.core.voter.hook_log import log_as_hook
from polity_cli.errors import PolityError
from polity_cli.system.log import logger
from polity_cli.system.signals import StopSignal
lazy from polity_cli.core.config.settings import load
lazy from polity_cli.roles.failover.service import FailoverService, request_events


def main() -> None:
    """Run with the state directory, the namespace and the kind of Serf's event as arguments."""
    log_as_hook()
    try:
        code = manage_roles(*sys.argv[1:])
    except Exception as error:  # noqa: BLE001 - stderr is /dev/null, so only the log can report it
        is_bug = not isinstance(error, PolityError)
        logger.error("cannot manage failover: %s: %s", type(error).__name__, error, exc_info=is_bug)
        code = 1
    sys.exit(code)


def manage_roles(state_dir: str, namespace: str, event: str) -> int:
    """Run the failover service until the roles are settled; return the exit code."""
    # The lazy imports happen here, so that `main` logs one that fails in the middle of an upgrade.
    if not os.path.isdir(state_dir):
        return 0  # the node was removed, and another cluster's agent may use its address by now
    stop_signal = StopSignal()
    settings = load(state_dir=state_dir, namespace=namespace)
    service = FailoverService(
        settings,
        stop_signal,
        is_settled=event in ("member-failed", "member-leave"),
    )
    service.run_after_event()
    if settings.failover_roles and not stop_signal.is_set():
        request_events(settings)
    return 128 + stop_signal.number if stop_signal.number else 0


if __name__ == "__main__":
    main()
