"""`polity transfer ROLE --to NODE`."""

from functools import partial

import click

from polity_cli.cli.decision import decide
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, holder_option, reason_option, term_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import MAX_NODE_BYTES, check_name, check_role


@click.command(
    cls=Command,
    short_help="Give ROLE to another node, in one step.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity transfer primary --to db2 --reason 'kernel upgrade of db1'",
)
@click.argument("role")
@click.option("--to", required=True, metavar="NODE", help="The new holder; Serf must show it alive.")
@holder_option
@term_option
@reason_option
@with_options
def transfer(role: str, to: str, holder: str | None, term: int | None, reason: str, options: Options) -> int:
    """Move ROLE from its holder to another node, in one step.

    ROLE is never vacant in between, so no other node can win it. Exits with 0 if NODE holds ROLE now, with 4
    if ROLE was vacant, and with 3 if --holder or --term does not match. If NODE already held ROLE, --holder
    and --term are ignored.

    If the old holder is running a command under `polity run`, that command is stopped first. Only then does a
    waiting `polity run` on NODE start its command.
    """
    check_role(role)
    check_name(to, "node name", MAX_NODE_BYTES)
    if holder is not None:
        check_name(holder, "holder's name", MAX_NODE_BYTES)
    with open_invocation("transfer", options) as invocation:
        session = invocation.connect()
        operation = partial(session.transfer, to=to, holder=holder, term=term, reason=reason)
        decision = decide(invocation, Purpose.TRANSFER, role, operation)
        tenure, previous = decision.outcome.tenure, decision.outcome.previous_holder
        text = ""
        if decision.error is None and tenure is not None:
            text = f"{tenure.holder} already holds {role} (term {tenure.term})"
            if decision.outcome.verdict is Verdict.TRANSFERRED:
                text = (
                    f"{tenure.holder} holds {role} (term {tenure.term}); {previous or 'another node'} held it"
                )
        data = {**holder_and_term(tenure), "previous_holder": previous}
        return invocation.report(decision.answer(data, text))
