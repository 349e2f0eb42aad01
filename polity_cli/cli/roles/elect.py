"""`polity elect ROLE`."""

from functools import partial

import click

from polity_cli.cli.common.electorate_text import founded
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, max_option, reason_option, with_options
from polity_cli.cli.common.results import holder_and_term
from polity_cli.cli.roles.decision import decide
from polity_cli.cli.roles.seats import OnSeats, as_json
from polity_cli.client.seats import check_seats, note_on_quorum
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.membership.fault_tolerance import advice
from polity_cli.membership.first_election import elect_or_found


@click.command(
    cls=Command,
    exits=(2, 3, 5, 6, 7, 8, 130),
    example="polity elect primary",
)
@click.argument("role")
@max_option
@reason_option
@with_options
def elect(role: str, seats: int, reason: str, options: Options) -> int:
    """Win ROLE for this node, until it is resigned or recalled.

    Exits with 0 if this node holds ROLE now, even if it held ROLE before, and with 3 if another node does.
    The printed term never decreases, so it works as a fencing token. The first election in a cluster founds
    the polity. With --max, this node stands for one seat, unless it holds one already.

    The node keeps ROLE even if it dies, unless a table [roles.ROLE] configures failover. So start a job or a
    service with `polity run`, which gives ROLE back when the command ends.
    """
    check_seats(role, seats)
    with open_invocation("elect", options) as invocation:
        session = invocation.connect()
        operation = partial(elect_or_found, session, reason=reason)
        on_seats = OnSeats(invocation, role, seats, operation) if seats > 1 else None
        decision = on_seats.elect() if on_seats else decide(invocation, Purpose.ELECT, role, operation)
        tenure = decision.outcome.tenure
        name = decision.role
        text = note = ""
        if decision.error is None and tenure is not None:
            has_won = decision.outcome.verdict is Verdict.WON
            text = f"{session.node} {'holds' if has_won else 'already holds'} {name} (term {tenure.term})"
            if has_won:
                note = session.note_on_case(name, tenure)
        if session.founded is not None:
            note = f"{founded(session.founded)}. {advice(session.founded)}".strip()
        data = {**holder_and_term(tenure), "candidate": session.node, "seats": None}
        if on_seats is not None:
            data["seats"] = as_json(on_seats.changed)
            on_quorum = note_on_quorum(session, role, seats) if text else ""
            note = "\n".join(filter(None, (note, on_seats.seating.note_on_others(), on_quorum)))
        return invocation.report(decision.answer(data, text, note))
