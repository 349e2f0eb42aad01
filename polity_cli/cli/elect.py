"""`polity elect ROLE`."""

from functools import partial

import click

from polity_cli.cli.decision import decide
from polity_cli.cli.electorate_text import founded
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, reason_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import check_role
from polity_cli.membership.fault_tolerance import advice
from polity_cli.membership.first_election import elect_or_found


@click.command(
    cls=Command,
    exits=(2, 3, 5, 6, 7, 8, 130),
    example="polity elect backup && run-backup",
)
@click.argument("role")
@reason_option
@with_options
def elect(role: str, reason: str, options: Options) -> int:
    """Stand for ROLE with this node as candidate.

    Exits with 0 if this node holds ROLE now, even if it held ROLE before, and with 3 if another node does.
    The printed term never decreases, so it works as a fencing token. The first election in a cluster founds
    the polity.
    """
    check_role(role)
    with open_invocation("elect", options) as invocation:
        session = invocation.connect()
        decision = decide(invocation, Purpose.ELECT, role, partial(elect_or_found, session, reason=reason))
        tenure = decision.outcome.tenure
        text = note = ""
        if decision.error is None and tenure is not None:
            has_won = decision.outcome.verdict is Verdict.WON
            text = f"{session.node} {'holds' if has_won else 'already holds'} {role} (term {tenure.term})"
            if has_won:
                note = session.names.note_on_case(role, tenure)
        if session.founded is not None:
            note = f"{founded(session.founded)}. {advice(session.founded)}".strip()
        data = {**holder_and_term(tenure), "candidate": session.node}
        return invocation.report(decision.answer(data, text, note))
