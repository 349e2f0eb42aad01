"""`polity voters add`, `remove`, `replace`, `rule` and `sync`: change the electorate."""

from collections.abc import Callable
from typing import TypeVar

import click

from polity_cli.cli.command import Answer, Invocation, run_in_session
from polity_cli.cli.electorate_text import counted, size_of
from polity_cli.cli.options import Command, Options, Percent, with_options
from polity_cli.consensus.electorate import Electorate, Roll
from polity_cli.consensus.enrolment import Wish
from polity_cli.membership import voters
from polity_cli.membership.reconcile import nodes_that_left
from polity_cli.membership.voters import Plan, VoterList

F = TypeVar("F", bound=Callable[..., object])

_EXITS = (2, 5, 6, 7, 8, 130)


def _with_change_options(function: F) -> F:
    """Add the options that all changes have in common."""
    for option in (
        click.option(
            "--even-if-it-blocks",
            is_flag=True,
            help="Make the change even if too few of the new voters answer: NOTHING can be decided until "
            "more do.",
        ),
        click.option("-n", "--dry-run", is_flag=True, help="Only show the effect of the change."),
    ):
        function = option(function)
    return function


@click.command(cls=Command, exits=_EXITS, example="polity voters add n4 n5")
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@_with_change_options
@with_options(timeout=60.0)
def add(nodes: tuple[str, ...], dry_run: bool, even_if_it_blocks: bool, options: Options) -> None:
    """Add nodes to the electorate.

    Each of them must answer as a voter. If a node is enrolled but lost its ledger, its new voter replaces the
    old one.
    """

    def wish(invocation: Invocation, found: VoterList) -> Wish:
        return voters.wish_to_add(invocation.session, nodes, found)

    _change("add", wish, dry_run, even_if_it_blocks, options, awaited=nodes)


@click.command(cls=Command, exits=_EXITS, example="polity voters remove n5")
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@_with_change_options
@with_options(timeout=60.0)
def remove(nodes: tuple[str, ...], dry_run: bool, even_if_it_blocks: bool, options: Options) -> None:
    """Remove nodes from the electorate. They no longer vote, but keep their roles.

    Remove the voters' tag from these nodes first, or agents and hooks add them again.
    """

    def wish(_: Invocation, found: VoterList) -> Wish:
        return voters.wish_to_remove(nodes, found)

    _change("remove", wish, dry_run, even_if_it_blocks, options)


@click.command(cls=Command, exits=_EXITS, example="polity voters replace n3 n6")
@click.argument("node", metavar="NODE")
@click.argument("by", metavar="[BY]", required=False)
@_with_change_options
@with_options(timeout=60.0)
def replace(node: str, by: str | None, dry_run: bool, even_if_it_blocks: bool, options: Options) -> None:
    """Replace the voter of NODE by the voter of BY, in one change.

    Without BY, the new voter of NODE replaces the old one: use this if NODE has lost its ledger.
    """
    new = by or node

    def wish(invocation: Invocation, found: VoterList) -> Wish:
        return voters.wish_to_replace(invocation.session, node, new, found)

    _change("replace", wish, dry_run, even_if_it_blocks, options, awaited=(new,))


@click.command(cls=Command, exits=_EXITS, example="polity voters rule --min-votes 2")
@click.option(
    "--percent",
    type=Percent(50, 100),
    metavar="P",
    help="A quorum is more than P percent of the voters.",
)
@click.option("--min-votes", type=click.IntRange(1, 255), metavar="N", help="Minimum votes in a quorum.")
@_with_change_options
@with_options(timeout=60.0)
def rule(
    percent: float | None, min_votes: int | None, dry_run: bool, even_if_it_blocks: bool, options: Options
) -> None:
    """Change how many votes are a quorum. An option that is not given keeps its value."""
    if percent is None and min_votes is None:
        raise click.UsageError("give --percent, --min-votes or both", ctx=click.get_current_context())

    def wish(_: Invocation, found: VoterList) -> Wish:
        return Wish(rule=voters.rule_with(found.electorate.goal, percent, min_votes))

    _change("rule", wish, dry_run, even_if_it_blocks, options)


@click.command(cls=Command, exits=_EXITS, example="polity voters sync --dry-run")
@_with_change_options
@with_options(timeout=60.0)
def sync(dry_run: bool, even_if_it_blocks: bool, options: Options) -> None:
    """Change the electorate to match the cluster, and complete a change that was interrupted.

    Adds all members with the voters' tag that answer, and removes nodes that left Serf. Failed nodes stay
    voters, because they may come back; `polity voters remove` removes them.
    """

    def wish(invocation: Invocation, found: VoterList) -> Wish:
        session, names = invocation.session, [e.node for e in found.electorate.voters]
        gone = nodes_that_left(session, names, invocation.settings.state_dir)
        return voters.wish_to_sync(session, found, gone=gone)

    _change("sync", wish, dry_run, even_if_it_blocks, options)


def _change(
    subcommand: str,
    wish_for: Callable[[Invocation, VoterList], Wish],
    dry_run: bool,
    may_block: bool,
    options: Options,
    *,
    awaited: tuple[str, ...] = (),
) -> None:
    """Change the electorate, print the result and end the process. The nodes `awaited` must answer first."""

    def work(invocation: Invocation) -> Answer:
        session = invocation.session
        found = invocation.with_retries(
            lambda: voters.voter_list(session, deadline=invocation.deadline, awaited=awaited)
        )
        wish = wish_for(invocation, found)
        plan = voters.plan(wish, found)
        if dry_run:
            data = _data(subcommand, "planned", plan, plan.electorate, (), invocation.seconds())
            return Answer(data, _describe_plan(plan))
        changed = invocation.with_retries(
            lambda: voters.carry_out(
                session,
                wish,
                found,
                deadline=invocation.deadline,
                retry=options.wait,
                may_block=may_block,
            )
        )
        electorate, carried = changed.electorate, changed.carried
        outcome = "unchanged" if electorate == found.electorate else "changed"
        removed = set(plan.strikes) - {e.node for e in electorate.voters}
        tagged = [
            node.name
            for node in session.members()
            if node.votes and node.status == "alive" and node.name in removed
        ]
        note = ""
        if tagged:
            note = f"{', '.join(tagged)}: remove the voters' tag there, or the node is added again."
        data = _data(subcommand, outcome, plan, electorate, carried, invocation.seconds())
        return Answer(data, _describe_change(electorate, outcome, carried), note=note)

    run_in_session(f"voters {subcommand}", options, work)


def _data(
    subcommand: str,
    outcome: str,
    plan: Plan,
    electorate: Electorate,
    carried: tuple[str, ...],
    seconds: float,
) -> dict[str, object]:
    def size(roll: Roll, answer: int) -> dict[str, int]:
        return {"population": roll.n, "quorum": roll.q, "may_fail": roll.n - roll.q, "answer": answer}

    return {
        "command": f"voters {subcommand}",
        "outcome": outcome,
        "polity": electorate.polity.hex(),
        "epoch": electorate.epoch,
        "before": size(plan.electorate.current, plan.answer_before),
        "after": size(plan.target, plan.answer_after),
        "enrols": list(plan.enrols),
        "strikes": list(plan.strikes),
        "carried": list(carried),
        "rule": str(plan.target.rule),
        "seconds": seconds,
    }


def _describe_plan(plan: Plan) -> str:
    lines = [
        f"now:  {size_of(plan.electorate.current)}; {plan.answer_before} answer",
        f"then: {size_of(plan.target)}; {plan.answer_after} answer",
        f"adds {', '.join(plan.enrols) or 'no node'}, removes {', '.join(plan.strikes) or 'no node'}",
    ]
    if plan.is_empty:
        lines.append("nothing to do")
    elif plan.lacks:
        lines.append(
            f"this change is refused: NOTHING could be decided after it until {plan.lacks} more voters answer"
        )
    return "\n".join(lines)


def _describe_change(electorate: Electorate, outcome: str, carried: tuple[str, ...]) -> str:
    names = ", ".join(e.node for e in electorate.voters)
    done = "nothing to do"
    if outcome == "changed":
        done = f"changed, {counted(len(carried), 'role')} carried over"
    return f"{done}: electorate {electorate.epoch}, {size_of(electorate.current)}: {names}"
