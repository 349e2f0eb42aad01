"""`polity transfer ROLE --to NODE`."""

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
from polity_cli.cli.roles.decision import decide
from polity_cli.client.drains import check_unreserved
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import MAX_NODE_BYTES, Tenure, check_name, check_role
from polity_cli.maintenance.patience import TIMEOUT_S, soon
from polity_cli.maintenance.pin_checks import unless_pinned
from polity_cli.maintenance.transfer import check_service, check_target, wait_until_up
from polity_cli.system.clock import Deadline


@click.command(
    cls=Command,
    short_help="Give ROLE to another node, in one step.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity transfer primary --to db2 --reason 'kernel upgrade of db1'",
)
@click.argument("role")
@click.option("--to", required=True, metavar="NODE", help="The new holder; Serf must show it alive.")
@click.option("--force", is_flag=True, help="Transfer even if NODE is drained, or no run stands by there.")
@click.option(
    "--until-up",
    is_flag=True,
    help="Exit with 0 only when the service has been up on NODE for 5 s, and with 3 if it fails there. "
    "Waits for up to an hour, or for --timeout.",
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
    holder: str | None,
    term: int | None,
    reason: str,
    options: Options,
) -> int:
    """Move ROLE from its holder to another node, in one step.

    ROLE is never vacant in between, so no other node can win it. Exits with 0 if NODE holds ROLE now, with 4
    if ROLE was vacant, and with 3 if --holder or --term does not match or NODE is drained. If NODE already
    held ROLE, --holder and --term are ignored. A pinned ROLE is refused with 3, also with --force.

    If the old holder is running a command under `polity run`, that command is stopped first. Only then does a
    waiting `polity run` on NODE start its command. If no run stands by on NODE, the transfer is refused with
    exit code 2. If that cannot be known, as beside earlier versions of polity, it happens with a warning.
    """
    check_unreserved(check_role(role))
    check_name(to, "node name", MAX_NODE_BYTES)
    if holder is not None:
        check_name(holder, "holder's name", MAX_NODE_BYTES)
    with open_invocation("transfer", options) as invocation:
        session = invocation.connect()
        warning = ""
        if until_up:
            check_service(session, role, invocation.deadline)

        def operation(seat: str, *, deadline: Deadline, retry: bool) -> Outcome:
            nonlocal warning
            if not force:
                warning = check_target(session, seat, to, holder, term, deadline)
            return session.transfer(
                seat, to, holder=holder, term=term, reason=reason, deadline=deadline, retry=retry
            )

        decision = decide(invocation, Purpose.TRANSFER, role, unless_pinned(session, operation, to=to))
        tenure = decision.outcome.tenure
        previous = decision.outcome.previous_holder
        has_moved = decision.outcome.verdict is Verdict.TRANSFERRED
        if not has_moved:
            warning = ""
        lines = []
        if decision.error is None and tenure is not None:
            lines.append(_result(role, tenure, previous, has_moved=has_moved))
            if until_up:
                seat = session.name_of(role, deadline=soon())
                lines.append(_wait_until_up(invocation, seat, tenure, previous))
        data = {**holder_and_term(tenure), "previous_holder": previous, "warning": warning}
        note = f"polity: {warning}" if warning else ""
        return invocation.report(decision.answer(data, "\n".join(lines), note))


def _result(role: str, tenure: Tenure, previous: str | None, *, has_moved: bool) -> str:
    if not has_moved:
        return f"{tenure.holder} already holds {role} (term {tenure.term})"
    return f"{tenure.holder} holds {role} (term {tenure.term}); {previous or 'another node'} held it"


def _wait_until_up(invocation: Invocation, seat: str, given: Tenure, previous: str | None) -> str:
    """Return the line that says that the service is up. Raises StillWorking."""
    if not invocation.options.has_timeout:
        invocation.deadline = Deadline(TIMEOUT_S)
    arrival = wait_until_up(invocation.patience(), seat, given.term - 1, str(given.holder), previous)
    return arrival.doubt or f"{seat} is up on {given.holder}"
