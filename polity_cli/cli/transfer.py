"""`polity transfer ROLE --to NODE`."""

from contextlib import suppress
from functools import partial

import click

from polity_cli.cli.decision import decide
from polity_cli.cli.invocation import Invocation, open_invocation
from polity_cli.cli.options import Command, Options, holder_option, reason_option, term_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.client import uses
from polity_cli.client.drains import check_undrained, check_unreserved
from polity_cli.client.explain import shell_word
from polity_cli.client.reports import read_reports, why_unfit
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import unfit_by_role
from polity_cli.consensus.names import known_as
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import MAX_NODE_BYTES, Tenure, check_name, check_role
from polity_cli.consensus.uses import Kind
from polity_cli.errors import BadInput, NoQuorum, StillWorking
from polity_cli.maintenance.arrival import Arrival, Return
from polity_cli.maintenance.patience import TIMEOUT_S, Obstacle, soon
from polity_cli.maintenance.pin_checks import unless_pinned
from polity_cli.run.transfer_target import WaiterPresence, standby_on
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S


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
            _check_service(session, role, invocation.deadline)
        if not force:
            with suppress(NoQuorum):  # the transfer retries, or reports that
                deadline = Deadline(invocation.deadline.left_s() / 2)
                warning = _check_target(session, role, to, holder, term, deadline)
        operation = partial(session.transfer, to=to, holder=holder, term=term, reason=reason)
        decision = decide(invocation, Purpose.TRANSFER, role, unless_pinned(session, operation, to=to))
        tenure, previous = decision.outcome.tenure, decision.outcome.previous_holder
        text = ""
        if decision.error is None and tenure is not None:
            text = f"{tenure.holder} already holds {role} (term {tenure.term})"
            if decision.outcome.verdict is Verdict.TRANSFERRED:
                text = (
                    f"{tenure.holder} holds {role} (term {tenure.term}); {previous or 'another node'} held it"
                )
        if decision.outcome.verdict is not Verdict.TRANSFERRED:
            warning = ""
        if until_up and decision.error is None and tenure is not None:
            name = session.name_of(role, deadline=soon())
            text += f"\n{_wait_until_up(invocation, name, tenure, previous)}"
        data = {**holder_and_term(tenure), "previous_holder": previous, "warning": warning}
        return invocation.report(decision.answer(data, text, warning and f"polity: {warning}"))


def _check_service(session: Session, role: str, deadline: Deadline) -> None:
    name = session.name_of(role, deadline=deadline)
    use = uses.read(session, name, deadline) or uses.read(session, split_seat(name)[0], deadline)
    if use is None or use.kind is not Kind.SERVICE:
        raise BadInput(
            f"{role} is not a service, so --until-up has nothing to wait for; nothing was transferred",
            hint="leave out --until-up; `polity status` lists the services",
        )


def _wait_until_up(invocation: Invocation, seat: str, given: Tenure, previous: str | None) -> str:
    """Raises StillWorking unless the service stays up on the node that it was given to."""
    node = str(given.holder)
    arrival = Arrival(seat, given.term - 1, [node])

    def look(session: Session) -> Obstacle | None:
        obstacle = arrival.look(session)
        if obstacle is None or arrival.ends or arrival.failure or arrival.tenure.holder != node:
            return None
        return obstacle._replace(
            hint=f"the transfer to {node} stays in effect; `polity status` shows its progress"
        )

    if not invocation.options.has_timeout:
        invocation.deadline = Deadline(TIMEOUT_S)
    patience = invocation.patience()
    patience.until(look)
    if arrival.is_steady and arrival.tenure.holder == node:
        return arrival.doubt or f"{seat} is up on {node}"
    why = dict(arrival.ends).get(node) or arrival.failure or "that node no longer holds the role"
    back = Return(arrival, previous or node)
    with suppress(StillWorking):
        patience.until(back.look)
    raise StillWorking(
        f"{seat} has not come up on {node}: {why}. {back.outcome}",
        hint="`polity status` shows what to correct",
    )


def _check_target(
    session: Session, role: str, to: str, holder: str | None, term: int | None, deadline: Deadline
) -> str:
    """Raise BadInput if the transfer would stop a run's work for good. Return a warning if it might."""
    name = session.name_of(role, deadline=deadline)
    tenure = session.tenure_of(name, deadline=deadline)
    nodes = {node.name: node.status for node in session.members()}
    to = known_as(to, list(nodes))
    if nodes.get(to) == "alive":
        check_undrained(session, role, to, deadline)
    is_expected = term in (None, tenure.term) and (
        not holder or known_as(holder, list(nodes)) == tenure.holder
    )
    if not tenure.is_leased or not is_expected or to == tenure.holder or nodes.get(to) != "alive":
        return ""  # the transfer has its own answer
    standby = standby_on(session, name, tenure, to, deadline)
    start = f"start `polity run --wait {shell_word(role)}` on {to}"
    if standby is WaiterPresence.ABSENT:
        base = split_seat(name)[0]
        if why := unfit_by_role(session, [base], Deadline(ANSWER_S)).get(base, {}).get(to):
            raise BadInput(
                f"{to} is not fit for {role}, so nothing was transferred: {why}",
                hint=f"fix that on {to}, or choose a standby that `polity status` shows",
            )
        raise BadInput(
            f"no run stands by for {role} on {to}, so a transfer would stop the command on {tenure.holder} "
            "and start none",
            hint=f"{start} first, or transfer the role anyway with --force",
        )
    for report in read_reports(session, [to], roles={name, split_seat(name)[0]}, deadline=deadline).values():
        if report.disk_fault:
            raise BadInput(
                f"{to} cannot write, so nothing was transferred: {report.disk_fault}",
                hint=f"fix that on {to}, or choose a standby that `polity status` shows",
            )
        if why := max((why_unfit(report, work) for work in report.work), default=""):
            return f"{role} may not start on {to}, because {why}"
    if standby is WaiterPresence.UNKNOWN:
        return f"no run is known to stand by for {role} on {to}; if the command does not start, {start}"
    return ""
