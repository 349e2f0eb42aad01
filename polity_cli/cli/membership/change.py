"""Implements `polity voters add`, `remove`, `replace`, `rule` and `sync`, which change the voter list."""

from collections.abc import Callable

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Options, Percent, with_options
from polity_cli.cli.common.voter_list_text import counted, describe_voter_set
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from polity_cli.core.membership import voters
from polity_cli.core.membership.long_leases import check_can_pass_on_leases
from polity_cli.core.membership.policy import nodes_of, size_with_spares
from polity_cli.core.membership.reconcile import nodes_that_left
from polity_cli.core.membership.voters import VoterListStatus, VoterSetPlan

_EXITS = (2, 5, 6, 7, 8, 130)


def _with_change_options[F: Callable[..., object]](function: F) -> F:
    """Add the options that all changes have in common."""
    for option in (
        click.option(
            "--even-if-it-blocks",
            is_flag=True,
            help="Make the change even if too few of the new voters answer. The cluster then has NO QUORUM "
            "until more of them do.",
        ),
        click.option(
            "-n", "--dry-run", is_flag=True, help="Show what would change, without changing anything."
        ),
    ):
        function = option(function)
    return function


@click.command(cls=Command, exits=_EXITS, example="polity voters add n4 n5")
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@_with_change_options
@with_options(timeout=60.0)
def add(nodes: tuple[str, ...], dry_run: bool, even_if_it_blocks: bool, options: Options) -> int:
    """Add nodes to the voter list.

    Each node must be reachable and set up to vote, for example with `polity agent --vote`. You can also use
    this command to restore the vote of a node that has lost its ledger.
    """
    with open_invocation("voters add", options) as invocation:
        status = _ask_voters(invocation, awaited=nodes)
        change = voters.change_to_add(invocation.session, nodes, status)
        return invocation.report(_apply_change(invocation, change, status, dry_run, even_if_it_blocks))


@click.command(cls=Command, exits=_EXITS, example="polity voters remove n5")
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@_with_change_options
@with_options(timeout=60.0)
def remove(nodes: tuple[str, ...], dry_run: bool, even_if_it_blocks: bool, options: Options) -> int:
    """Remove nodes from the voter list. They stop voting, but keep the roles that they hold.

    First remove the Serf tag polity=voter from these nodes, or polity adds them again automatically. With
    `polity agent --vote`, use `polity leave` instead.
    """
    with open_invocation("voters remove", options) as invocation:
        status = _ask_voters(invocation)
        members = [member.name for member in invocation.session.members()]
        change = voters.change_to_remove(nodes, status, members)
        return invocation.report(_apply_change(invocation, change, status, dry_run, even_if_it_blocks))


@click.command(cls=Command, exits=_EXITS, example="polity voters replace n3 n6")
@click.argument("node", metavar="NODE")
@click.argument("by", metavar="[BY]", required=False)
@_with_change_options
@with_options(timeout=60.0)
def replace(node: str, by: str | None, dry_run: bool, even_if_it_blocks: bool, options: Options) -> int:
    """Replace the voter NODE with the node BY, in a single change.

    If NODE has lost its ledger, omit BY. NODE then votes again with its new ledger.
    """
    new = by or node
    with open_invocation("voters replace", options) as invocation:
        status = _ask_voters(invocation, awaited=(new,))
        change = voters.change_to_replace(invocation.session, node, new, status)
        return invocation.report(_apply_change(invocation, change, status, dry_run, even_if_it_blocks))


@click.command(cls=Command, exits=_EXITS, example="polity voters rule --min-votes 2")
@click.option(
    "--percent",
    type=Percent(50, 100),
    metavar="P",
    help="Require more than P percent of the voters for a quorum.",
)
@click.option(
    "--min-votes", type=click.IntRange(1, 255), metavar="N", help="Require at least N votes for a quorum."
)
@_with_change_options
@with_options(timeout=60.0)
def rule(
    percent: float | None, min_votes: int | None, dry_run: bool, even_if_it_blocks: bool, options: Options
) -> int:
    """Change how many votes a quorum requires. A setting that you omit keeps its current value."""
    if percent is None and min_votes is None:
        raise click.UsageError("specify --percent, --min-votes or both", ctx=click.get_current_context())
    with open_invocation("voters rule", options) as invocation:
        status = _ask_voters(invocation)
        change = VoterChange(rule=voters.rule_with(status.voter_list.goal, percent, min_votes))
        return invocation.report(_apply_change(invocation, change, status, dry_run, even_if_it_blocks))


@click.command(cls=Command, exits=_EXITS, example="polity voters sync --dry-run")
@_with_change_options
@with_options(timeout=60.0)
def sync(dry_run: bool, even_if_it_blocks: bool, options: Options) -> int:
    """Update the voter list to match the cluster, and finish any interrupted change.

    The command adds all reachable nodes that have the Serf tag polity=voter, and removes nodes that have left
    Serf. Failed and drained nodes stay on the list, because they may come back. To remove one, use `polity
    voters remove`. Nodes that run `polity agent --vote` are added only up to the setting max_voters.
    """
    with open_invocation("voters sync", options) as invocation:
        status = _ask_voters(invocation)
        names = [voter.node for voter in status.voter_list.voters]
        gone = nodes_that_left(invocation.session, names, invocation.settings.state_dir)
        change = voters.change_to_sync(
            invocation.session,
            status,
            gone=gone,
            max_voters=invocation.settings.reconcile.max_voters,
            deadline=invocation.deadline,
        )
        return invocation.report(_apply_change(invocation, change, status, dry_run, even_if_it_blocks))


def _ask_voters(invocation: Invocation, *, awaited: tuple[str, ...] = ()) -> VoterListStatus:
    """Connect, and find out which voters answer. Waits for answers from the `awaited` nodes."""
    session = invocation.connect(suppresses_hook_checks=True)
    return invocation.with_retries(
        lambda: voters.read_voter_status(session, deadline=invocation.deadline, awaited=awaited)
    )


def _apply_change(
    invocation: Invocation, change: VoterChange, status: VoterListStatus, dry_run: bool, may_block: bool
) -> Answer:
    """Change the voter list, or with `dry_run` only describe the change."""
    plan = voters.plan(change, status)
    if dry_run:
        return Answer(_data("planned", plan, plan.voter_list, (), invocation.seconds()), _describe_plan(plan))
    session = invocation.session
    retry = invocation.options.wait
    if not plan.is_empty:
        check_can_pass_on_leases(session, status.voter_list, invocation.deadline)
    changed = invocation.with_retries(
        lambda: voters.carry_out(
            session, change, status, deadline=invocation.deadline, retry=retry, may_block=may_block
        )
    )
    voter_list = changed.voter_list
    carried = changed.carried
    outcome = "unchanged" if voter_list == status.voter_list else "changed"
    removed = set(plan.removals) - {voter.node for voter in voter_list.voters}
    still_tagged = [node.name for node in session.members() if node.is_live_voter and node.name in removed]
    note = ""
    if still_tagged:
        note = (
            f"Remove the voter tag from Serf on {', '.join(still_tagged)}, or polity will undo this removal "
            "automatically."
        )
    else:
        size = voter_list.current.n
        unlisted = {node.name for node in session.members() if node.may_be_spare} - nodes_of(voter_list.goal)
        spares = sorted(unlisted & removed)
        if spares and size_with_spares(size, len(unlisted), invocation.settings.reconcile.max_voters) > size:
            note = (
                f"Run `polity leave` on {', '.join(spares)}, or polity will undo this removal automatically."
            )
    data = _data(outcome, plan, voter_list, carried, invocation.seconds())
    return Answer(data, _describe_change(voter_list, plan, outcome, carried), note=note)


def _data(
    outcome: str, plan: VoterSetPlan, voter_list: VoterList, carried: tuple[str, ...], seconds: float
) -> dict[str, object]:
    def size(voter_set: VoterSet, answering: int) -> dict[str, int]:
        return {
            "population": voter_set.n,
            "quorum": voter_set.q,
            "may_fail": voter_set.n - voter_set.q,
            "answer": answering,
        }

    return {
        "outcome": outcome,
        "polity": voter_list.polity.hex(),
        "epoch": voter_list.epoch,
        "before": size(plan.voter_list.current, plan.answer_before),
        "after": size(plan.target, plan.answer_after),
        "enrols": list(plan.additions),
        "strikes": list(plan.removals),
        "carried": list(carried),
        "rule": str(plan.target.rule),
        "seconds": seconds,
    }


def _describe_plan(plan: VoterSetPlan) -> str:
    lines = [
        f"now:  {describe_voter_set(plan.voter_list.current, plan.answer_before)}",
        f"then: {describe_voter_set(plan.target, plan.answer_after)}",
        f"adds {', '.join(plan.additions) or 'no node'}, removes {', '.join(plan.removals) or 'no node'}",
    ]
    if plan.is_empty:
        lines.append("nothing to do")
    elif plan.lacks:
        lines.append(
            f"this change is refused: the cluster would have no quorum until {plan.lacks} more of the "
            "voters answer"
        )
    return "\n".join(lines)


def _describe_change(
    voter_list: VoterList, plan: VoterSetPlan, outcome: str, carried: tuple[str, ...]
) -> str:
    names = ", ".join(e.node for e in voter_list.voters)
    done = "nothing to do"
    if outcome == "changed":
        done = f"changed, {counted(len(carried), 'role')} carried over"
    # Another node may have changed the voter list at the same time.
    answering = plan.answer_after if voter_list.current == plan.target else None
    size = describe_voter_set(voter_list.current, answering)
    return f"{done}: voter list version {voter_list.epoch}, {size}: {names}"
