"""Has a run obey `only_if` of its role's table."""

import os
import signal
from contextlib import ExitStack
from tempfile import TemporaryDirectory
from threading import current_thread, main_thread

from polity_cli.config.failover import FailoverPolicy
from polity_cli.config.fitness import FitnessCheck
from polity_cli.errors import NotFit
from polity_cli.system.clock import sleep
from polity_cli.system.processes import EXIT_POLL_S
from polity_cli.system.stop import Stop


class CheckFailed(NotFit):
    """`why` is the result of `FitnessCheck.poll`."""

    why = ""


def check_fit(policy: FailoverPolicy | None, node: str, stop: Stop) -> None:
    """Run the table's `only_if`, if there is one. Raises NotFit unless the command succeeds."""
    if policy is None or not policy.only_if:
        return
    with ExitStack() as undo:
        # If SIGCHLD is ignored, the exit code is lost and `subprocess` reports success.
        is_ignored, proof = signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN, ""
        if is_ignored and current_thread() is main_thread():
            undo.callback(signal.signal, signal.SIGCHLD, signal.signal(signal.SIGCHLD, signal.SIG_DFL))
        elif is_ignored:  # other threads cannot change that, so a shell records the success
            proof = os.path.join(undo.enter_context(TemporaryDirectory()), "fit")
            policy = policy._replace(only_if=("/bin/sh", "-c", '"$@" && : >"$0"', proof, *policy.only_if))
        check = FitnessCheck(policy, node)
        undo.callback(check.kill)
        while (why := check.poll()) is None and not stop.is_set():
            sleep(EXIT_POLL_S)
        if why == "" and proof and not os.path.exists(proof):
            why = "only_if has failed"
    if why != "":
        error = CheckFailed(
            f"{node} is not fit for {policy.role}: {why or 'interrupted'}",
            hint=f"see only_if in the table [roles.{policy.role}] of this node's configuration",
        )
        error.why = why or ""
        raise error
