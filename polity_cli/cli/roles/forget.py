"""Implements `polity forget`, which retires a role that is no longer used."""

from functools import partial

import click

from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, reason_option, with_options
from polity_cli.cli.common.results import holder_and_term
from polity_cli.cli.roles.decision import decide
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.operations import uses
from polity_cli.services.maintenance.pin_checks import unless_pinned


@click.command(
    cls=Command,
    short_help="Retire a role that is no longer used.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={3: "ROLE is held, paused or pinned", 4: "there is no such role"},
    example="polity forget bakcup",
)
@click.argument("role")
@reason_option
@with_options
def forget(role: str, reason: str, options: Options) -> int:
    """Remove a vacant ROLE from all listings, for example a retired service or job, or a mistyped name.

    `polity status` then no longer expects it to run. If ROLE is used again later, its terms, slots and log
    continue where they left off.

    This frees no disk space, because the voters must remember the last term of every role.
    """
    check_role(role)
    with open_invocation("forget", options) as invocation:
        session = invocation.connect()
        operation = partial(uses.forget, session, reason=reason)
        decision = decide(invocation, Purpose.FORGET, role, unless_pinned(session, operation))
        text = f"{role} is forgotten" if decision.error is None else ""
        return invocation.report(decision.answer(holder_and_term(decision.outcome.tenure), text))
