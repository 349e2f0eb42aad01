"""`polity resign ROLE`."""

import click

from polity_cli.cli.command import Answer, Invocation
from polity_cli.cli.operation import run_operation
from polity_cli.cli.options import Command, Options, reason_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.cli.terminal import never_wait_for_stderr
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import GuardFailed, PolityError


@click.command(
    cls=Command,
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="run-backup; polity resign backup",
)
@click.argument("role")
@click.option(
    "--term", type=click.IntRange(min=1), metavar="N", help="Only if this node holds ROLE in this term."
)
@click.option(
    "--released",
    is_flag=True,
    hidden=True,  # for the watchdog of `polity run`, which knows that no command runs for the role any more
)
@reason_option
@with_options
def resign(role: str, term: int | None, released: bool, reason: str, options: Options) -> None:
    """Give ROLE back, if this node holds it.

    Exits with 0 if this node held ROLE until now, with 4 if it was vacant already, and with 3 if another node
    holds it or --term does not match.
    """
    check_role(role)

    def answer(invocation: Invocation, outcome: Outcome, error: PolityError | None) -> Answer:
        node, tenure = invocation.session.node, outcome.tenure
        data = holder_and_term(tenure)
        if outcome.verdict is Verdict.GUARD and tenure is not None:
            if tenure.holder == node:
                error = GuardFailed(
                    f"{node} holds {role} in term {tenure.term}, not in term {term}, so it keeps the role",
                    hint="leave out --term to give the role back in any term",
                )
            else:
                error = GuardFailed(
                    f"{tenure.holder} holds {role} (term {tenure.term}), so {node} cannot give it back",
                    hint="to take the role from another node, use `polity recall`",
                )
        if tenure is None or outcome.verdict is not Verdict.RECALLED:
            return Answer(data, error=error)
        text = f"{role} is vacant (term {tenure.term}); {node} has resigned"
        data |= {"outcome": "resigned"}
        # The watchdog shares the stdout of the command, so nothing is written there.
        return Answer(data, note=text) if released else Answer(data, text)

    if released:
        # This process has the lock of the role's runs, so a blocked stderr would keep the next run waiting.
        never_wait_for_stderr()
    run_operation(
        "resign",
        role,
        options,
        Purpose.RECALL,
        lambda session, name, **limits: session.recall(
            name, holder=session.node, term=term, released=released, reason=reason, **limits
        ),
        answer,
        is_typed=not released,
    )
