"""Runs the `only_if` check from a role's configuration, which decides whether this node is eligible."""

from polity_cli.config.failover import FailoverPolicy
from polity_cli.config.fitness import FitnessCheck
from polity_cli.errors import NotFit
from polity_cli.system.clock import SYSTEM
from polity_cli.system.processes import EXIT_POLL_S
from polity_cli.system.stop import Stop
from polity_cli.system.waits import waiting_for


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


@waiting_for("the only_if command")
def check_eligible(policy: FailoverPolicy | None, node: str, stop: Stop) -> None:
    """Run the role's `only_if` command, if there is one. Raises NotFit unless it succeeds."""
    if policy is None or not policy.only_if:
        return
    check = FitnessCheck(policy, node)
    try:
        while (why := check.poll()) is None and not stop.is_set():
            SYSTEM.sleep(EXIT_POLL_S)
    finally:
        check.kill()
    if why != "":
        text = f"{node} is not eligible to hold {policy.role}: {why or 'interrupted'}"
        hint = f"check only_if under [roles.{policy.role}] in this node's configuration file"
        raise check_failed(text, why or "", hint, cause=check.cause)
