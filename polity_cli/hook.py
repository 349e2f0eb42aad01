"""Implements `polity-hook`, the handler that Serf starts for each query, user event and member event.

Serf writes the payload to stdin, and sends everything from stdout *and* stderr as the answer. So `main`
points both at /dev/null before anything can fail, and only the answer goes to a copy of the original stdout.
After an error the hook writes to its log and sends no answer, which counts as no vote.

The work itself is in `core/voter/hook_event.py`.
"""

import gc
import os
from typing import NoReturn

lazy from polity_cli.core.voter import hook_event
lazy from polity_cli.core.voter.hook_log import log_error
lazy from polity_cli.roles.run import run_locks


def main() -> NoReturn:
    """Handle the event that Serf describes in the environment, and exit."""
    answer_fd = os.dup(1)
    devnull = os.open(os.devnull, os.O_RDWR)
    os.dup2(devnull, 1)
    os.dup2(devnull, 2)
    gc.disable()  # the process lives for milliseconds, and collections would only slow its imports down
    code = 0
    try:
        # The import happens here, after the redirection: during an upgrade it can fail, and its traceback
        # must not become the answer.
        hook_event.handle(answer_fd, _has_abandoned_roles)
    except BaseException as error:  # noqa: BLE001 - the log is the only place to report it
        log_error("%s: %s", type(error).__name__, error)
        code = 1
    # A normal exit would close the ledger, and so checkpoint SQLite's log, which is already durable.
    os._exit(code)


def _has_abandoned_roles(state_dir: str, namespace: str, node: str) -> bool:
    """Return whether a killed `polity run` has abandoned a role that should now be released."""
    return any(map(run_locks.is_left_behind, run_locks.paths(state_dir, namespace, node)))


if __name__ == "__main__":
    main()
