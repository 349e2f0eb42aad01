"""`polity resign ROLE`."""

from functools import partial

import click

from polity_cli.cli.decision import decide
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, reason_option, with_options
from polity_cli.cli.results import holder_and_term
from polity_cli.cli.terminal import never_wait_for_stderr
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import Tenure, check_role
from polity_cli.errors import GuardFailed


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
    hidden=True,  # for the watchdog of `polity run`, which knows that the role's command has exited
)
@reason_option
@with_options
def resign(role: str, term: int | None, released: bool, reason: str, options: Options) -> int:
    """Give ROLE back, if this node holds it.

    Exits with 0 if this node held ROLE until now, with 4 if it was already vacant, and with 3 if another node
    holds it or --term does not match.
    """
    check_role(role)
    if released:
        # This process holds the role's run lock, so a blocked stderr would keep the next run waiting.
        never_wait_for_stderr()
    with open_invocation("resign", options) as invocation:
        session = invocation.connect()
        operation = partial(session.recall, holder=session.node, term=term, released=released, reason=reason)
        decision = decide(invocation, Purpose.RECALL, role, operation, is_exact_name=released)
        tenure, verdict = decision.outcome.tenure, decision.outcome.verdict
        data = holder_and_term(tenure)
        text = ""
        if tenure is not None and verdict is Verdict.GUARD:
            decision = decision._replace(error=_refusal(role, tenure, session.node, term))
        elif tenure is not None and verdict is Verdict.RECALLED:
            data["outcome"] = "resigned"
            text = f"{role} is vacant (term {tenure.term}); {session.node} has resigned"
        # The watchdog shares stdout with the command of `polity run`, so its text goes to stderr.
        return invocation.report(
            decision.answer(data, note=text) if released else decision.answer(data, text)
        )


def _refusal(role: str, tenure: Tenure, node: str, term: int | None) -> GuardFailed:
    """Explain why `node` cannot resign: the role is in another term, or another node holds it."""
    if tenure.holder == node:
        return GuardFailed(
            f"{node} holds {role} in term {tenure.term}, not in term {term}, so it keeps the role",
            hint="leave out --term to give the role back in any term",
        )
    return GuardFailed(
        f"{tenure.holder} holds {role} (term {tenure.term}), so {node} cannot give it back",
        hint="to take the role from another node, use `polity recall`",
    )
