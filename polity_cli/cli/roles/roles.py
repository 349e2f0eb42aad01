"""Implements `polity roles`, which lists all roles with their holders."""

from collections.abc import Sequence
from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Options, cached_option, with_options
from polity_cli.cli.common.repeat import print_changes
from polity_cli.cli.common.results import holder_and_term, holder_status, sentence
from polity_cli.core.client.local import known_roles, tenure_in
from polity_cli.core.consensus.drain_marks import drained_in, roles_in
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.ledger import Ledger


@click.command(
    cls=Command,
    exits=(2, 5, 7, 8, 130),
    example="polity roles --json",
)
@cached_option
@click.option("--watch", is_flag=True, help="Print the list again after each change, until interrupted.")
@with_options
def roles(cached: bool, watch: bool, options: Options) -> int:
    """List every role with its holder and term.

    The roles are read one after another, so the list is not a snapshot of a single moment.
    """
    with open_invocation("roles", options) as invocation:
        if cached:
            poll = partial(_read_ledger, invocation, *invocation.open_ledger())
        else:
            invocation.connect()
            poll = partial(_ask_quorum, invocation)
        return print_changes(invocation, poll) if watch else invocation.report(poll())


def _read_ledger(invocation: Invocation, node: str, ledger: Ledger) -> Answer:
    tenures = {role: tenure_in(ledger, role) for role in known_roles(ledger)}
    answer = _answer(tenures, "ledger", (), invocation.seconds())
    return answer._replace(note=answer.note or f"from the ledger of {node}, which may be out of date")


def _ask_quorum(invocation: Invocation) -> Answer:
    invocation.restart_clock()  # with --watch, each poll has the full time limit
    session = invocation.session
    tenures = invocation.with_retries(
        lambda: session.holders(deadline=invocation.deadline, retry=invocation.options.wait)
    )
    return _answer(tenures, "quorum", session.last_members, invocation.seconds())


def _answer(tenures: dict[str, Tenure], source: str, members: Sequence[Node], seconds: float) -> Answer:
    drained = [*drained_in(tenures)]
    tenures = roles_in(tenures)
    rows = [
        {
            "role": role,
            **holder_and_term(tenure),
            "source": source,
            "holder_status": holder_status(tenure, members),
        }
        for role, tenure in tenures.items()
    ]
    return Answer(
        {"roles": rows, "drained": drained if source == "quorum" else None, "seconds": seconds},
        "\n".join(sentence(role, tenure, members) for role, tenure in tenures.items()),
        note="" if rows else "there are no roles yet; `polity run ROLE -- CMD` creates one",
    )
