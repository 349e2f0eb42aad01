"""Runs the `only_if` check from a role's configuration, which decides whether this node is eligible."""

import os
import signal
from threading import current_thread, main_thread

from polity_cli.config.failover import FailoverPolicy
from polity_cli.config.fitness import FitnessCheck
from polity_cli.errors import NotFit
from polity_cli.system.clock import SYSTEM
from polity_cli.system.processes import EXIT_POLL_S
from polity_cli.system.stop import Stop


class CheckFailed(NotFit):
    """The node is currently not eligible. `why` comes from `FitnessCheck.poll` or from the work itself."""

    why = ""
    cause = ""
    """Like `why`, but without a command's output, so that a repeated failure can be recognised."""


def check_failed(text: str, why: str, hint: str, *, cause: str = "") -> CheckFailed:
    error = CheckFailed(text, hint=hint)
    error.why = why
    error.cause = cause or why
    return error


def check_eligible(policy: FailoverPolicy | None, node: str, stop: Stop) -> None:
    """Run the role's `only_if` command, if there is one. Raises NotFit unless it succeeds."""
    if policy is None or not policy.only_if:
        return
    # If SIGCHLD is ignored, `subprocess` would report every exit as a success.
    if signal.getsignal(signal.SIGCHLD) is not signal.SIG_IGN:
        _run_check(policy, node, stop)
    elif current_thread() is not main_thread():  # only the main thread can change a handler
        _run_check_with_marker_file(policy, node, stop)
    else:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        try:
            _run_check(policy, node, stop)
        finally:
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)


def _run_check_with_marker_file(policy: FailoverPolicy, node: str, stop: Stop) -> None:
    """Run the check through a shell, which creates a file after a success."""
    from tempfile import TemporaryDirectory  # noqa: PLC0415 - slows every lock, and this case is rare

    with TemporaryDirectory() as folder:
        marker_file = os.path.join(folder, "fit")
        only_if = "/bin/sh", "-c", '"$@" && : >"$0"', marker_file, *policy.only_if
        _run_check(policy._replace(only_if=only_if), node, stop)
        if not os.path.exists(marker_file):
            raise _not_eligible(policy.role, node, "only_if has failed")


def _run_check(policy: FailoverPolicy, node: str, stop: Stop) -> None:
    """Run the check. Raises CheckFailed if it fails or is stopped."""
    check = FitnessCheck(policy, node)
    try:
        while (why := check.poll()) is None and not stop.is_set():
            SYSTEM.sleep(EXIT_POLL_S)
    finally:
        check.kill()
    if why != "":
        raise _not_eligible(policy.role, node, why or "", check.cause)


def _not_eligible(role: str, node: str, why: str, cause: str = "") -> CheckFailed:
    text = f"{node} is not eligible to hold {role}: {why or 'interrupted'}"
    hint = f"check only_if under [roles.{role}] in this node's configuration file"
    return check_failed(text, why, hint, cause=cause)
