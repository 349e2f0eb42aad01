"""`polity roles`."""

from collections.abc import Sequence

import click

from polity_cli.cli.command import Answer, Invocation, LocalInvocation, run_in_session, run_on_ledger
from polity_cli.cli.options import Command, Options, cached_option, with_options
from polity_cli.cli.repeat import answer_or_watch
from polity_cli.cli.results import holder_and_term, holder_status, sentence
from polity_cli.client.local import known_roles, tenure_in
from polity_cli.consensus.tenure import Tenure
from polity_cli.transport.port import Node


@click.command(
    cls=Command,
    exits=(5, 7, 8, 130),
    example="polity roles --json",
)
@cached_option
@click.option("--watch", is_flag=True, help="Print the list again after each change, until interrupted.")
@with_options
def roles(cached: bool, watch: bool, options: Options) -> None:
    """List every role with its holder and term.

    A quorum decides each role, one after the other, so the list is no snapshot of a single moment.
    """

    def read(local: LocalInvocation) -> Answer:
        return answer_or_watch(lambda: _read(local), local.interruption, watch=watch, as_json=options.as_json)

    def ask(invocation: Invocation) -> Answer:
        return answer_or_watch(
            lambda: _ask(invocation.with_new_deadline()),
            invocation.interruption,
            watch=watch,
            as_json=options.as_json,
        )

    if cached:
        run_on_ledger("roles", options, read)
    run_in_session("roles", options, ask)


def _read(local: LocalInvocation) -> Answer:
    """The roles in this node's ledger."""
    tenures = {role: tenure_in(local.ledger, role) for role in known_roles(local.ledger)}
    answer = _answer(tenures, "ledger", (), local.seconds())
    if not answer.note:
        answer = answer._replace(note=f"from the ledger of {local.node}, which may be out of date")
    return answer


def _ask(invocation: Invocation) -> Answer:
    """The roles as a quorum decides them."""
    session = invocation.session
    tenures = invocation.with_retries(
        lambda: session.holders(deadline=invocation.deadline, retry=invocation.options.wait)
    )
    return _answer(tenures, "quorum", session.last_members, invocation.seconds())


def _answer(tenures: dict[str, Tenure], source: str, members: Sequence[Node], seconds: float) -> Answer:
    tenures = {role: tenure for role, tenure in tenures.items() if not tenure.is_unused}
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
        {"command": "roles", "roles": rows, "seconds": seconds},
        "\n".join(sentence(role, tenure, members) for role, tenure in tenures.items()),
        note="" if rows else "there are no roles yet; `polity elect ROLE` creates one",
    )
