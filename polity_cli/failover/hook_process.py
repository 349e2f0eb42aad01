"""The process that `polity-hook` starts when a role of this node may need a new holder.

It does what is due now, or when a running `takeover_delay` is over, and ends. Serf sends member events to its
handlers about a second late, so a take-over begins a second later than with `polity agent`.
"""

import os
import sys

from polity_cli.config.settings import load
from polity_cli.failover.service import FailoverService
from polity_cli.system.signals import StopSignal
from polity_cli.voter.hook_log import log


def main() -> None:
    """Run with the state directory, the namespace and the kind of Serf's event as arguments."""
    try:
        code = manage_roles(*sys.argv[1:])
    except Exception as error:  # noqa: BLE001 - nothing else would report it
        log(f"cannot manage the roles: {type(error).__name__}: {error}")
        code = 1
    sys.exit(code)


def manage_roles(state_dir: str, namespace: str, event: str) -> int:
    """Run the failover service until the roles are settled; return the exit code."""
    # Imported here so that a failed import is logged, as in the middle of an upgrade.

    if not os.path.isdir(state_dir):
        return 0  # the node was removed, and another cluster's agent may use its address by now
    stop_signal = StopSignal()
    service = FailoverService(
        load(state_dir=state_dir, namespace=namespace),
        wait=stop_signal.wait,
        is_settled=event in ("member-failed", "member-leave"),
    )
    service.run_after_event()
    return 128 + stop_signal.number if stop_signal.number else 0


if __name__ == "__main__":
    main()
