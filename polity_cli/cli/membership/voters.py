"""Implements `polity voters`, which shows the voter list. Its subcommands are in the sibling modules."""

from contextlib import suppress
from functools import partial

import click
from click.core import ParameterSource

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import CommandGroup, Options, with_options
from polity_cli.cli.common.repeat import print_changes
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.common.voter_list_text import counted
from polity_cli.cli.membership import change as voters_change
from polity_cli.cli.membership.reconcile import reconcile
from polity_cli.cli.membership.rescue import rescue
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.membership.advice import summary
from polity_cli.core.membership.readiness import check_readiness
from polity_cli.core.membership.voters import VoterListStatus, VoterStatus, check_spares, read_voter_status
from polity_cli.core.operations.drains import list_drained
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum, NotFounded, SerfUnreachable, StillWorking, Unfit
from polity_cli.system.clock import Deadline

_READY_RETRY_S = 0.5
"""The pause between checks for --ready. Most changes to the voter list take less than this."""


@click.group(
    cls=CommandGroup,
    short_help="Show the voters, which of them answer, and how many may fail.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={3: "with --ready: the loss of one node could end the quorum"},
    example="polity voters",
    invoke_without_command=True,
)
@click.option("--watch", is_flag=True, help="Print the table again after each change, until interrupted.")
@click.option(
    "--ready", is_flag=True, help="Succeed only if any one node may be lost. With --wait, wait until then."
)
@with_options
@click.pass_context
def voters(context: click.Context, watch: bool, ready: bool, options: Options) -> int:
    """Show the voters, which of them answer, the quorum, and how many more voters may fail.

    Voters are the nodes that decide elections, and the quorum is the number of votes that a decision needs.
    Each line shows a node, its zone if it has one, its status in Serf, and whether it answers. Nodes that are
    set up to vote but are not on the voter list, such as spares, are also shown. While the list is changing,
    the table shows which voters are joining and leaving, and each decision needs a quorum of both the old and
    the new voters.

    The command exits with status 0 even if there is no quorum (see `has_quorum` with --json), and with status
    5 if no voter answers. In a rolling deployment, run `polity voters --ready --wait` before you stop each
    node.
    """
    if context.invoked_subcommand is not None:
        if any(
            context.get_parameter_source(name) not in (ParameterSource.DEFAULT, None)
            for name in context.params
        ):
            raise click.UsageError(f"put the options after the subcommand {context.invoked_subcommand}")
        return 0  # click runs the subcommand next, and returns its exit code
    if watch and ready:
        raise click.UsageError("--watch and --ready cannot be used together")
    with open_invocation("voters", options) as invocation:
        _connect(invocation, waits_for_serf=ready and options.wait)
        if ready:
            return invocation.report(_await_readiness(invocation))
        poll = partial(_ask_voters, invocation)
        return print_changes(invocation, poll) if watch else invocation.report(poll())


for command in (
    voters_change.add,
    voters_change.remove,
    voters_change.replace,
    voters_change.rule,
    voters_change.sync,
    reconcile,
    rescue,
):
    voters.add_command(command)


def _connect(invocation: Invocation, *, waits_for_serf: bool) -> None:
    while True:
        try:
            invocation.connect(warn_of_rollbacks=False)  # the table shows them
            return
        except SerfUnreachable as error:  # in a new container, Serf may not be listening yet
            if not waits_for_serf or invocation.deadline.left_s() <= _READY_RETRY_S + ANSWER_S:
                raise
            invocation.progress.note(str(error))
            invocation.interruption.wait(_READY_RETRY_S)


def _ask_voters(invocation: Invocation) -> Answer:
    invocation.restart_clock()  # with --watch, each poll has the full time limit
    status = invocation.with_retries(
        lambda: read_voter_status(invocation.session, deadline=invocation.deadline)
    )
    return _answer(invocation, check_spares(invocation.session, status, invocation.deadline))


def _await_readiness(invocation: Invocation) -> Answer:
    session = invocation.session

    def check() -> tuple[VoterListStatus, str]:
        status = read_voter_status(session, deadline=invocation.deadline)
        return status, check_readiness(session, status, invocation.deadline)

    def wait_for_next_check(reason: str) -> bool:
        invocation.progress.note(reason)
        # A check that the deadline cuts short would report healthy voters as missing.
        has_time = invocation.deadline.left_s() > _READY_RETRY_S + ANSWER_S
        return invocation.options.wait and has_time and not session.stop.wait(_READY_RETRY_S)

    while True:
        try:
            status, reason = invocation.with_retries(check)
        except NotFounded as missing:  # the agents of a new group may be about to bootstrap
            if wait_for_next_check(str(missing)):
                continue
            raise
        if not reason or not wait_for_next_check(reason):
            break
    if invocation.options.as_json:  # the text shows no spares
        status = check_spares(session, status, Deadline(2 * ANSWER_S))
    answer = _answer(invocation, status)
    if not reason:
        return answer._replace(text="ready: any one node may be lost", note="")
    hint = "do not stop another node yet. " + (answer.note or "Run `polity voters --ready --wait`.")
    error = StillWorking(f"the cluster is not ready to lose a node: {reason}", hint=hint)
    return Answer(answer.data, error=error)


def _answer(invocation: Invocation, status: VoterListStatus) -> Answer:
    data = summary(status)
    # Monitors poll this command, and with hooks each further query starts a process on every node.
    drained = (
        _drained(invocation.session) if status.quorum_margin >= 0 and invocation.session.has_agent else None
    )
    lines = [
        f"{printable(node)} is drained{why and f': {printable(why)}'}"
        for node, why in (drained or {}).items()
    ]
    return Answer(
        {**data, "drained": None if drained is None else [*drained], "seconds": invocation.seconds()},
        "\n".join([voter_table(status), *lines]),
        note=str(data["hint"]),
    )


def _drained(session: Session) -> dict[str, str] | None:
    """Return the drained nodes with their reasons, or None if they cannot be read.

    The time limit is short, because this only supplements the table of voters.
    """
    deadline = Deadline(ANSWER_S)
    with suppress(NoQuorum, Unfit):
        logs = {
            node: session.tenures(mark_of(node), current=tenure, limit=1, deadline=deadline)
            for node, tenure in list_drained(session, deadline).items()
        }
        return {node: log[0].reason if log else "" for node, log in logs.items()}
    return None


def voter_table(status: VoterListStatus) -> str:
    """Return a table of the voters, with the quorum above it and the number that may still fail below."""
    voter_list = status.voter_list
    head = (
        f"{counted(voter_list.current.n, 'voter')}, quorum {status.quorum} ({voter_list.current.rule}), "
        f"voter list version {voter_list.epoch} of cluster {voter_list.polity.hex()}"
    )
    if voter_list.is_joint:
        goal = voter_list.goal
        head += (
            f"\nCHANGING to {counted(goal.n, 'voter')}, quorum {goal.q} ({goal.rule}); until then, decisions "
            "need both the old and the new voters"
        )
    width = max(len(_with_zone(row.node, status)) for row in status.voters)
    state_width = max(len(_state(row)) for row in status.voters)
    rows = [
        f"  {_with_zone(row.node, status):{width}}  {row.status:8}  {_state(row):{state_width}}  "
        f"{row.voter}{'' if row.enrolled else '  not on the voter list: its votes do not count'}"
        f"{'  joins' if row.joins else ''}{'  leaves' if row.leaves else ''}"
        for row in status.voters
    ]
    answering = f"{sum(row.counts for row in status.voters)} answer"
    if status.disk_faults:
        answering += " and can write"
    quorum_margin = status.quorum_margin
    if quorum_margin > 0:
        state = f"{answering}; {quorum_margin} of them may still fail"
    elif quorum_margin == 0:
        state = f"{answering}; none of them may fail"
    elif voter_list.is_joint:
        state = f"NO QUORUM: {answering}; a quorum of both the old and the new voters is needed"
    else:
        state = f"NO QUORUM: {answering}, {status.quorum} are needed"
    if status.spares:
        spares = ", ".join(_with_zone(node, status) for node in status.spares)
        rows.append(f"{counted(len(status.spares), 'spare')}: {spares}")
    return "\n".join([head, *rows, state])


def _with_zone(node: str, status: VoterListStatus) -> str:
    return printable(f"{node} ({status.zones[node]})" if node in status.zones else node)


def _state(row: VoterStatus) -> str:
    if row.set_back:
        return "ROLLED BACK"
    if row.disk_fault:
        return "CANNOT WRITE"
    return "answers" if row.answers else "silent"
