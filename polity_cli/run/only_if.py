"""Runs the `only_if` check from a role's configuration, which decides whether this node is eligible."""

import os
import signal
from tempfile import TemporaryDirectory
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


def check_failed(text: str, why: str, hint: str) -> CheckFailed:
    error = CheckFailed(text, hint=hint)
    error.why = why
    return error


def check_eligible(policy: FailoverPolicy | None, node: str, stop: Stop) -> None:
    """Run the role's `only_if` command, if there is one. Raises NotFit unless it succeeds."""
    if policy is None or not policy.only_if:
        return
    why = _why_ineligible(policy, node, stop)
    if why != "":
        raise check_failed(
            f"{node} is not eligible to hold {policy.role}: {why or 'interrupted'}",
            why or "",
            hint=f"check only_if under [roles.{policy.role}] in this node's configuration file",
        )


def _why_ineligible(policy: FailoverPolicy, node: str, stop: Stop) -> str | None:
    """Call `_run_check` safely. If SIGCHLD is ignored, `subprocess` would report every exit as a success."""
    if signal.getsignal(signal.SIGCHLD) is not signal.SIG_IGN:
        return _run_check(policy, node, stop)
    if current_thread() is not main_thread():  # only the main thread can change a handler
        return _run_check_with_marker_file(policy, node, stop)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    try:
        return _run_check(policy, node, stop)
    finally:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)


def _run_check_with_marker_file(policy: FailoverPolicy, node: str, stop: Stop) -> str | None:
    """Run the check through a shell, which creates a file after a success."""
    with TemporaryDirectory() as folder:
        marker_file = os.path.join(folder, "fit")
        only_if = "/bin/sh", "-c", '"$@" && : >"$0"', marker_file, *policy.only_if
        why = _run_check(policy._replace(only_if=only_if), node, stop)
        if why == "" and not os.path.exists(marker_file):
            return "only_if has failed"
        return why


def _run_check(policy: FailoverPolicy, node: str, stop: Stop) -> str | None:
    """Run the check. Return the reason for a failure, an empty string on success, or None if stopped."""
    check = FitnessCheck(policy, node)
    try:
        while (why := check.poll()) is None and not stop.is_set():
            SYSTEM.sleep(EXIT_POLL_S)
        return why
    finally:
        check.kill()
