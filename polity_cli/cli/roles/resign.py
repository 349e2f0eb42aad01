"""Implements `polity resign`, which releases a role that this node holds."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Options, max_option, reason_option, with_options
from polity_cli.cli.common.results import holder_and_term, seats_as_json
from polity_cli.cli.roles.decision import RoleOutcome, decide
from polity_cli.core.client.explain import error_of
from polity_cli.core.consensus.active_roles import possible_roles
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.seat_choice import SeatChoice
from polity_cli.core.operations import uses
from polity_cli.core.operations.seats import Seat, check_seats
from polity_cli.errors import BadInput, GuardFailed, PolityError
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.system.shell import shell_word


@click.command(
    cls=Command,
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    example="polity resign primary",
)
@click.argument("role")
@click.option(
    "--term", type=click.IntRange(min=1), metavar="N", help="Act only if this node holds ROLE in this term."
)
@click.option(
    "--released",
    is_flag=True,
    is_eager=True,  # --reason depends on it
    hidden=True,  # for the watchdog of `polity run`, which knows that the role's command has exited
)
@max_option
@reason_option
@with_options
def resign(role: str, term: int | None, released: bool, seats: int, reason: str, options: Options) -> int:
    """Release ROLE, if this node holds it.

    This frees an elected, kept or halted role, and stops a running lock, job or service.

    The command exits with status 0 if it released ROLE, 4 if ROLE was already vacant, and 3 if another node
    holds it, it is pinned or paused, or --term does not match. With --max, it releases all seats that this
    node holds, and exits with status 3 if only other nodes hold seats.

    A role that was elected with --lease stays recorded as an election until you run `polity forget`.
    """
    check_seats(role, seats)
    if seats > 1 and term is not None:
        raise BadInput(
            "--max and --term cannot be used together",
            hint="with --max, each holder has a numbered seat with its own terms, so omit --max and "
            "specify the seat, for example ROLE#2",
        )
    if released:
        # This process holds the role's run lock, so a blocked stderr would keep the next run waiting.
        terminal.never_wait_for_stderr()
    with open_invocation("resign", options) as invocation:
        session = invocation.connect(waits_for_agent=False)  # a standby may be waiting for the role
        operation: Callable[..., Outcome] = partial(
            session.recall, holder=session.node, term=term, released=released, keeps_pause=True, reason=reason
        )
        if not released:
            operation = unless_pinned(session, operation)
        on_seats = SeatChoice(session, role, seats) if seats > 1 else None
        if on_seats is None:
            decision = decide(invocation, Purpose.RECALL, role, operation, is_exact_name=released)
        else:
            decision = _resign_seats(invocation, on_seats, operation)
        tenure = decision.outcome.tenure
        verdict = decision.outcome.verdict
        data = {**holder_and_term(tenure), "seats": seats_as_json(on_seats.changed) if on_seats else None}
        text = ""
        if tenure is not None and verdict is Verdict.GUARD and not tenure.stands_for_pause:
            error = _refusal(role, tenure, session.node, term)
            if on_seats is not None:
                error = GuardFailed(
                    f"{session.node} holds none of the first {seats} seats of {role}",
                    hint=f"`polity who --max {seats} {shell_word(role)}` shows their holders",
                )
            decision = decision._replace(error=error)
        elif tenure is not None and verdict is Verdict.RECALLED:
            data["outcome"] = "resigned"
            resigned = on_seats.changed if on_seats else [Seat(1, role, tenure)]
            text = "\n".join(
                f"{seat.role} is vacant (term {seat.tenure.term}); {session.node} has resigned"
                for seat in resigned
            )
            if not released and (advice := _advice_on_election(invocation, role)):
                text += f"\n{with_same_location(advice)}"  # cron would mail it from stderr
        # The watchdog shares stdout with the command of `polity run`, so its text goes to stderr.
        return invocation.report(
            decision.answer(data, note=text) if released else decision.answer(data, text)
        )


def _advice_on_election(invocation: Invocation, seat: str) -> str:
    """Return how to retire the role, if it is recorded as an election with a lease."""
    session, deadline = invocation.session, invocation.deadline
    with suppress(PolityError):  # the role is released, which matters more than the advice
        for role in possible_roles(session.name_of(seat, deadline=deadline)):
            if uses.is_election(session, role, deadline):
                return (
                    f"`polity status` fails if no node asks for {role}. To retire the role, delete its "
                    f"cron entries and run `polity forget {shell_word(role)}`"
                )
    return ""


def _resign_seats(invocation: Invocation, choice: SeatChoice, recall: Callable[..., Outcome]) -> RoleOutcome:
    session = invocation.session
    resign_all = partial(choice.resign, recall)
    decision = decide(invocation, Purpose.RECALL, choice.seating.role, resign_all, is_exact_name=True)
    if decision.error is not None and decision.outcome.population:  # the error should name the seat
        operation = Purpose.RECALL, choice.name
        error = error_of(operation, decision.outcome, session.voter_list(), session.last_members)
        decision = decision._replace(error=error)
    return decision._replace(role=choice.name)


def _refusal(role: str, tenure: Tenure, node: str, term: int | None) -> GuardFailed:
    """Explain why `node` cannot resign: the role is in another term, or another node holds it."""
    if tenure.holder == node:
        return GuardFailed(
            f"{node} holds {role} in term {tenure.term}, not in term {term}, so it keeps the role",
            hint="omit --term to release the role regardless of its term",
        )
    return GuardFailed(
        f"{tenure.holder} holds {role} (term {tenure.term}), so {node} cannot release it",
        hint="to take the role from another node, use `polity recall`",
    )
