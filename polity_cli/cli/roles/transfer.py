"""Implements `polity transfer`, which moves a role to another node."""

from functools import partial

import click

from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    holder_option,
    reason_option,
    term_option,
    with_options,
)
from polity_cli.cli.common.results import holder_and_term
from polity_cli.cli.common.terminal import printable, say
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.cli.roles.decision import RoleOutcome, decide
from polity_cli.core.client.explain import error_of
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, Tenure, check_name, check_role
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.services.maintenance.retry_loop import TIMEOUT_S, RetryLoop
from polity_cli.services.maintenance.transfer import (
    Transfer,
    TransferRequest,
)
from polity_cli.system.clock import Deadline


@click.command(
    cls=Command,
    short_help="Move a role or a service to another node.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity transfer primary --to db2 --reason 'kernel upgrade of db1'",
)
@click.argument("role")
@click.option("--to", required=True, metavar="NODE", help="The new holder, which must be alive in Serf.")
@click.option(
    "--force",
    is_flag=True,
    help="Transfer even if NODE is drained or is not a standby for ROLE, and interrupt running --with jobs.",
)
@click.option(
    "--until-up",
    is_flag=True,
    help="Wait until the service has been up on NODE for 5 seconds, and exit with status 3 if it fails "
    "there. Waits for up to an hour, unless you set --timeout.",
)
@click.option(
    "--wait-for-jobs",
    is_flag=True,
    help="Wait for the service's running --with jobs instead of refusing. Gives up with status 3 "
    "after an hour, unless you set --timeout.",
)
@holder_option
@term_option
@reason_option
@with_options
def transfer(
    role: str,
    to: str,
    force: bool,
    until_up: bool,
    wait_for_jobs: bool,
    holder: str | None,
    term: int | None,
    reason: str,
    options: Options,
) -> int:
    """Move ROLE from its holder to another node, for example for a planned switchover.

    ROLE is never vacant in between, so no third node can win it. An elected, kept or halted role passes to
    NODE. A running lock, job or service is stopped before it starts on NODE. If a service does not start
    there, another standby takes over. While one of its --with jobs is running, the transfer is refused
    with status 3.

    For a service or a `polity run` command, NODE must be a standby, or the transfer is refused with status 2.
    If polity cannot check this, for example because NODE is not a voter, it continues with a warning.

    The command exits with status 0 if NODE now holds ROLE, and 4 if ROLE was vacant. It exits with status 3
    if --holder or --term does not match, NODE is drained, or ROLE is pinned or paused; --force overrides
    neither a pin nor a pause. If NODE already holds ROLE, --holder and --term are ignored.
    """
    check_unreserved(check_role(role))
    check_name(to, "node name", MAX_NODE_BYTES)
    if holder is not None:
        check_name(holder, "holder's name", MAX_NODE_BYTES)
    operation = Transfer(TransferRequest(to, holder, term, reason, force, wait_for_jobs, until_up))
    with open_invocation("transfer", options) as invocation:
        if wait_for_jobs:
            decision = _transfer_after_jobs(invocation, operation, role)
        else:
            decision = decide(
                invocation, Purpose.TRANSFER, role, partial(operation.attempt, invocation.connect())
            )
        outcome = decision.outcome
        previous = outcome.previous_holder
        notes = [f"polity: {printable(text)}" for text in operation.warnings]
        lines = []
        if decision.error is None and outcome.tenure is not None:
            has_moved = outcome.verdict is Verdict.TRANSFERRED
            lines.append(_describe_result(role, outcome.tenure, previous, has_moved=has_moved))
            if until_up:
                retry_loop = _retry_loop(invocation)
                for line in notes:  # The wait may be long, and may end in an error.
                    say(line)
                notes = []
                startup = operation.await_service(retry_loop, outcome)
                lines.append(startup.doubt or f"{startup.seat} is up on {outcome.tenure.holder}")
        data = {
            **holder_and_term(outcome.tenure),
            "previous_holder": previous,
            "warning": "; ".join(operation.warnings),
        }
        return invocation.report(decision.answer(data, "\n".join(lines), "\n".join(notes)))


def _transfer_after_jobs(invocation: Invocation, operation: Transfer, role: str) -> RoleOutcome:
    outcome = operation.attempt_after_jobs(_retry_loop(invocation), role)
    session = invocation.connect()
    error = error_of((Purpose.TRANSFER, role), outcome, session.voter_list(), session.members())
    return RoleOutcome(role, outcome, error, invocation.seconds())


def _describe_result(role: str, tenure: Tenure, previous: str | None, *, has_moved: bool) -> str:
    if not has_moved:
        return f"{tenure.holder} already holds {role} (term {tenure.term})"
    return f"{tenure.holder} holds {role} (term {tenure.term}); {previous or 'another node'} held it"


def _retry_loop(invocation: Invocation) -> RetryLoop:
    """Return the retry loop for a wait, which has a longer default time limit than the transfer itself."""
    if not invocation.options.has_timeout:
        invocation.deadline = Deadline(TIMEOUT_S)
    return retry_loop_for(invocation)
