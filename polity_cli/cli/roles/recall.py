"""Implements `polity recall`, which takes a role away from its holder."""

from functools import partial

import click

from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    holder_option,
    reason_option,
    term_option,
    with_options,
)
from polity_cli.cli.roles.decision import decide
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, check_name, check_role
from polity_cli.core.operations.user_reasons import with_requester
from polity_cli.services.maintenance.pin_checks import unless_pinned


@click.command(
    cls=Command,
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity recall primary --holder db3 --term 7",
)
@click.argument("role")
@holder_option
@term_option
@reason_option
@with_options
def recall(role: str, holder: str | None, term: int | None, reason: str, options: Options) -> int:
    """Take ROLE from its holder and leave it vacant.

    You can run this on any node, for example to free a role whose holder has died. It frees an elected, kept
    or halted role, and stops a running lock, job or service, including a service's --with jobs. The command
    exits with status 0 if it freed ROLE, 4 if ROLE was already vacant, and 3 if ROLE is pinned or paused, or
    --holder or --term does not match.
    """
    check_role(role)
    if holder is not None:
        check_name(holder, "holder's name", MAX_NODE_BYTES)
    with open_invocation("recall", options) as invocation:
        session = invocation.connect()
        reason = with_requester(reason, session.node)
        operation = partial(session.recall, holder=holder, term=term, keeps_pause=True, reason=reason)
        decision = decide(invocation, Purpose.RECALL, role, unless_pinned(session, operation))
        tenure = decision.outcome.tenure
        previous = decision.outcome.previous_holder
        if tenure is not None and decision.outcome.verdict is Verdict.GUARD:
            previous = tenure.holder
        text = ""
        if decision.error is None and tenure is not None:
            text = f"{role} is vacant (term {tenure.term}); {previous or 'another node'} held it"
        data = {"previous_holder": previous, "term": tenure.term if tenure else None}
        return invocation.report(decision.answer(data, text))
