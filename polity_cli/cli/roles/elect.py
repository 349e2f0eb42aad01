"""Implements `polity elect`, which runs a leader election with this node as the candidate."""

from typing import Any, override

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer, failure
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    Seconds,
    SecondsRange,
    max_option,
    reason_option,
    whole_seconds,
    with_options,
)
from polity_cli.cli.common.results import holder_and_term, seats_as_json
from polity_cli.cli.roles.decision import RoleOutcome, undecided
from polity_cli.core.client.explain import gone_word
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import TAKE_OVER_TIMEOUT_S
from polity_cli.core.config.table_warnings import table_warning
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.election.eligibility import NotEligible
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.seat_choice import SeatChoice
from polity_cli.core.election.steps import run_election
from polity_cli.core.operations.gate import Caller
from polity_cli.core.operations.own_voter import note_on_case
from polity_cli.core.operations.seats import check_seats, note_on_quorum
from polity_cli.core.operations.starting_agents import StartingAgents
from polity_cli.errors import (
    BadInput,
    Busy,
    FoundingRefused,
    LostElection,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    RoleTaken,
)
from polity_cli.system.clock import DAY_S
from polity_cli.system.shell import shell_line, shell_word
lazy from polity_cli.cli.common.voter_list_text import bootstrapped
lazy from polity_cli.core.election.leased_election import LeasedElection
lazy from polity_cli.core.election.take_over import TakeOver
lazy from polity_cli.core.membership.fault_tolerance import advice


def _explain_extra_arguments(role: str, *command: str) -> BadInput:
    return BadInput(
        "`polity elect` takes one role, and does not run a command",
        hint=f"to run it on the winner, use `polity elect {shell_word(role)} && {shell_line(command)}`. "
        f"To hold the role only while it runs, use `{shell_line(['polity', 'run', role, '--', *command])}`",
    )


class _LeaseRange(SecondsRange):
    """Explains the upper limit, which people meet with a daily or weekly schedule."""

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if Seconds().convert(value, param, ctx) > DAY_S:
            raise BadInput(
                f"--lease can be at most a day, not {value}, because a failover has to wait for it",
                hint="for a script that runs daily or less often, use a job: "
                "`polity run ROLE --slot 'SCHEDULE' -- COMMAND`",
            )
        return super().convert(value, param, ctx)


class _ElectCommand(Command):
    """Answers --wait-for itself. click would suggest --wait, which waits only for a quorum."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name != "--wait-for":
                raise
            raise BadInput(
                "`polity elect` has no option --wait-for, because an election does not wait for the holder",
                hint="to wait for the role and hold it while a command runs, use "
                "`polity run ROLE --wait-for SECONDS -- COMMAND`. To wait until this node is elected, use "
                "`until polity elect ROLE --quiet --take-over; do sleep 5; done`",
            ) from None


@click.command(
    cls=_ElectCommand,
    short_help="Elect this node as the leader for ROLE.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={0: "this node holds the role"},
    example="polity elect report --quiet --lease 90 && send-report",
    explain_extra_arguments=_explain_extra_arguments,
)
@click.argument("role")
@click.option("-q", "--quiet", is_flag=True, help="Print only errors, and a loss to a holder that is gone.")
@click.option(
    "--lease",
    type=_LeaseRange(1, DAY_S),
    metavar="DURATION",
    callback=whole_seconds,
    help="Keep ROLE only by asking again within this time, and replace a holder that has stopped asking. The "
    "default --timeout is then 30.",
)
@click.option(
    "--take-over", is_flag=True, help="Replace a holder whose node is gone. The default --timeout is then 30."
)
@max_option
@reason_option
@with_options
def elect(
    role: str, quiet: bool, lease: int | None, take_over: bool, seats: int, reason: str, options: Options
) -> int:
    """Try to make this node the holder of ROLE, until it resigns or is replaced.

    Exits with 0 if this node holds ROLE now, even if it held ROLE before, and with 3 if another node or a
    running lock or job does. The printed term never decreases, so it works as a fencing token. The first
    election bootstraps a new cluster, and waits until --timeout for agents that are still starting. With
    --max, this node requests one of N seats, unless it already holds one.

    A node that is drained, or whose `only_if` command in [roles.ROLE] fails, wins no new term and exits with
    3. --quiet still reports a failed `only_if`, and a loss to a holder that is gone and does not answer.

    A holder keeps ROLE even if it dies. With --take-over, this node replaces a holder that Serf shows as
    failed or left, or no longer lists, if that lasts for 5 seconds and the holder's polity agent does not
    answer, or reports that its Serf has been down for 45 seconds. It replaces a lock with --keep or
    --keep-on-failure once its lease has expired, but no other lock, job or service. It never overrides a
    pin, a pause or a drain.

    With --lease, each success renews a lease, and until that expires, an election with --lease or --take-over
    exits with 3 on every other node, even after a recall or a transfer. Choose a lease longer than the time
    between two elections. A holder whose `only_if` fails does not renew it, and exits with 3. The first win
    records ROLE as an election, which locks refuse until `polity forget`. From then on, this node replaces a
    holder whose lease has expired, or that has held ROLE for DURATION without one. If that node is alive, it
    first gets 5 seconds to ask again. Without the record, --lease replaces a holder only as --take-over does.

    The old holder may only be partitioned, and polity does not stop what it has started. If two copies of a
    command must never overlap, use `polity run` instead, which stops the command before the role moves.
    """
    check_seats(role, seats)
    take_over = take_over or lease is not None
    if take_over and not options.has_timeout:
        options = options._replace(timeout=TAKE_OVER_TIMEOUT_S)
    with open_invocation("elect", options) as invocation:
        if warning := table_warning(invocation.settings, role):
            terminal.say(f"polity: {warning}")
        invocation.connect(reads_start_times=not (quiet or options.as_json))
        request = ElectionRequest(role, reason, retry=options.wait, suggests_take_over=not take_over)
        choice = SeatChoice(invocation.session, role, seats) if seats > 1 else None
        failover = _new_take_over(invocation.session, role, lease, seats) if take_over else None
        try:
            decision = _elect(invocation, request, choice, failover)
            answer = _answer(invocation.session, decision, choice)
            if failover is not None and failover.note:
                answer = answer._replace(note=failover.note)
        except RoleTaken as error:  # a drain, `only_if`, a local lock, or an earlier holder's lease
            answer = failure("elect", error)
        if failover is not None and failover.warning:
            terminal.say(f"polity: {failover.warning}")
        if not quiet:
            return invocation.report(answer)
        is_routine = _is_routine_loss(invocation, answer.error, choice, failover)
        return invocation.report(answer._replace(text="", note=""), is_error_shown=is_routine)


def _new_take_over(session: Session, role: str = "", lease_s: int | None = None, seats: int = 1) -> TakeOver:
    if lease_s is None:
        return TakeOver(session)
    return LeasedElection(session, role, lease_s, seats)


def _is_routine_loss(
    invocation: Invocation, error: PolityError | None, choice: SeatChoice | None, take_over: TakeOver | None
) -> bool:
    """Return whether --quiet hides this error. cron sends a mail for any output.

    After a failed `only_if`, or a loss to its own lock or to a holder that is gone, the job may run nowhere.
    """
    if not isinstance(error, RoleTaken) or isinstance(error, NotEligible | Busy):
        return False
    if not isinstance(error, LostElection) or not error.is_gone:
        return True
    session = invocation.session
    holders = {error.holder}
    if choice is not None:
        tenures = [seat.tenure for seat in choice.seating.held]
        holders |= {str(tenure.holder) for tenure in tenures if gone_word(tenure, session.last_members)}
    take_over = take_over or _new_take_over(session)
    return all(take_over.shows_life(holder, invocation.deadline) for holder in sorted(holders))


def _elect(
    invocation: Invocation, request: ElectionRequest, choice: SeatChoice | None, take_over: TakeOver | None
) -> RoleOutcome:
    """Run the election, and repeat it while that may help: with --wait, or while the first agents start."""
    session, deadline = invocation.session, invocation.deadline
    while True:
        starting_agents = None if request.retry else StartingAgents(session)
        try:
            with invocation.admitted(Caller.CANDIDATE):
                if choice is None:
                    result = run_election(session, request, deadline, take_over)
                else:
                    result = choice.elect(request, deadline, take_over)
            return RoleOutcome(request.role, result.outcome, result.error, invocation.seconds())
        except OutcomeUnknown as error:
            return undecided(invocation, request.role, error)
        except (NoQuorum, FoundingRefused) as error:
            if invocation.await_retry(error) or (starting_agents and starting_agents.await_change(deadline)):
                continue
            if isinstance(error, FoundingRefused):
                raise
            return undecided(invocation, request.role, error)


def _answer(session: Session, decision: RoleOutcome, choice: SeatChoice | None) -> Answer:
    if choice is None:
        return _answer_for_role(session, decision)
    answer = _answer_for_role(session, decision._replace(role=choice.name))
    seating = choice.seating
    notes = [answer.note, seating.note_on_others()]
    if answer.error is None:
        notes.append(note_on_quorum(session, seating.role, len(seating.seats)))
    data = {**answer.data, "seats": seats_as_json(choice.changed)}
    return answer._replace(data=data, note="\n".join(filter(None, notes)))


def _answer_for_role(session: Session, decision: RoleOutcome) -> Answer:
    tenure = decision.outcome.tenure
    has_won = decision.outcome.verdict is Verdict.WON
    # Only --take-over or --lease replaces a holder. A plain win fills a vacancy.
    previous_holder = decision.outcome.previous_holder if has_won else None
    text = note = ""
    if decision.error is None and tenure is not None:
        verb = "holds" if has_won else "already holds"
        text = f"{session.node} {verb} {decision.role} (term {tenure.term})"
        if previous_holder:
            text += f"; it took over from {previous_holder}"
        elif has_won:
            note = note_on_case(session, decision.role, tenure)
    if session.bootstrapped is not None:
        note = _bootstrap_note(session.bootstrapped)
    data = {
        **holder_and_term(tenure),
        "candidate": session.node,
        "previous_holder": previous_holder,
        "seats": None,
    }
    return decision.answer(data, text, note)


def _bootstrap_note(voter_list: VoterList) -> str:
    return f"{bootstrapped(voter_list)}. {advice(voter_list)}".strip()
