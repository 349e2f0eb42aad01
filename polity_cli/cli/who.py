"""`polity who ROLE`."""

from collections.abc import Sequence

import click

from polity_cli.cli.answer import Answer
from polity_cli.cli.decision import decide
from polity_cli.cli.invocation import Invocation, open_invocation
from polity_cli.cli.options import Command, Options, cached_option, with_options
from polity_cli.cli.results import FROM_LEDGER, holder_and_term, holder_status, sentence
from polity_cli.client.explain import never_held, shell_word
from polity_cli.client.local import known_tenure
from polity_cli.consensus.operation import Purpose
from polity_cli.consensus.tenure import Tenure, check_role
from polity_cli.errors import RoleUnfilled
from polity_cli.transport.port import Node


@click.command(
    cls=Command,
    exits=(2, 4, 5, 7, 8, 130),
    example='ssh "$(polity who -q primary)" uptime',
)
@click.argument("role")
@cached_option
@click.option("-q", "--quiet", is_flag=True, help="Print only the holder's name.")
@with_options
def who(role: str, cached: bool, quiet: bool, options: Options) -> int:
    """Show the holder of ROLE, as decided by a quorum.

    Exits with 0 if a node holds ROLE. Exits with 4 if ROLE is vacant, and then prints nothing to stdout.
    """
    check_role(role)
    with open_invocation("who", options) as invocation:
        answer = _read_ledger(invocation, role, quiet) if cached else _ask_quorum(invocation, role, quiet)
        return invocation.report(answer)


def _read_ledger(invocation: Invocation, role: str, quiet: bool) -> Answer:
    node, ledger = invocation.open_ledger()
    answer = _describe(role, known_tenure(ledger, role), (), quiet=quiet, cached=True)
    note = f"from the ledger of {node}, which may be out of date" if quiet and answer.text else ""
    return answer._replace(data={"role": role, **answer.data, "seconds": invocation.seconds()}, note=note)


def _ask_quorum(invocation: Invocation, role: str, quiet: bool) -> Answer:
    session = invocation.connect()
    decision = decide(invocation, Purpose.QUERY, role, session.who)
    tenure = decision.outcome.tenure
    if decision.error is not None or tenure is None:
        return decision.answer(
            {**holder_and_term(None), "source": "quorum", "slot": None, "holder_status": None}
        )
    answer = _describe(role, tenure, session.last_members, quiet=quiet, cached=False)
    return decision._replace(error=answer.error).answer(answer.data, answer.text)


def _describe(role: str, tenure: Tenure, members: Sequence[Node], *, quiet: bool, cached: bool) -> Answer:
    """Return the answer for a known tenure. A vacant role is an error."""
    caveat = FROM_LEDGER if cached else ""
    data = {
        "outcome": "vacant" if tenure.is_vacant else "held",
        **holder_and_term(tenure),
        "source": "ledger" if cached else "quorum",
        "slot": tenure.slot or None,
        "holder_status": holder_status(tenure, members),
    }
    if tenure.holder is not None:
        return Answer(data, tenure.holder if quiet else f"{sentence(role, tenure, members)}{caveat}")
    if tenure.is_unused:
        return Answer(data, error=never_held(role, caveat, is_forgotten=tenure.is_forgotten))
    hint = f"`polity elect {shell_word(role)}` fills it"
    return Answer(data, error=RoleUnfilled(f"{sentence(role, tenure)}{caveat}", hint=hint))
