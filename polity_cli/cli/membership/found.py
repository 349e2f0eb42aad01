"""Implements `polity found`, which bootstraps a cluster."""

import click
from click.core import ParameterSource

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, Percent, with_options
from polity_cli.cli.common.voter_list_text import bootstrapped
from polity_cli.core.consensus.quorum import QuorumPercentage, QuorumRule, SimpleMajority
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.consensus.work_locks import LOST_LOCKS
from polity_cli.core.membership import bootstrap
from polity_cli.core.membership.fault_tolerance import advice
from polity_cli.errors import BadInput, FoundingRefused
from polity_cli.services.units.managed_service import ManagedService


@click.command(
    cls=Command,
    short_help="Bootstrap the cluster with a chosen size or quorum.",
    exits=(2, 5, 6, 7, 8, 130),
    example="polity found --expect 5",
)
@click.option(
    "--expect",
    type=click.IntRange(min=1),
    metavar="N",
    help="Refuse to bootstrap with fewer than N voters [default: --min-votes, but at least 3].",
)
@click.option(
    "--percent",
    type=Percent(0, 100),
    default=50.0,
    show_default=True,
    metavar="P",
    help="Require more than P percent of the voters for a quorum. P must be at least 50.",
)
@click.option(
    "--min-votes",
    type=click.IntRange(1, 255),
    default=bootstrap.DEFAULT_MIN_VOTES,
    show_default=True,
    metavar="N",
    help="Require at least N votes for a quorum.",
)
@with_options
@click.pass_context
def found(
    context: click.Context, expect: int | None, percent: float, min_votes: int, options: Options
) -> int:
    """Bootstrap the cluster: decide which nodes vote, and how many votes are a quorum.

    With three or more voters you rarely need this command, because the first election or `polity init` does
    the same. To use polity on a single machine, run `polity found --expect 1`.

    Every Serf member with the tag polity=voter becomes a voter, and all of them must answer. If the cluster
    is already bootstrapped, the command changes nothing, and exits with 8 if it does not match the options.

    By default a quorum is a majority, so one of three voters may fail. A cluster that starts with a single
    voter and neither --percent nor --min-votes has a minimum of 1 vote.
    """
    if percent < 50:
        raise BadInput(
            f"--percent {percent:g} is unsafe: two separate groups of voters could each form a quorum and "
            "elect different nodes (split brain)",
            hint="use a value from 50 (more than half of the voters) to 100 (all of them)",
        )
    rule = QuorumPercentage(percent / 100, min_votes)
    sources = {context.get_parameter_source(name) for name in ("percent", "min_votes")}
    given_rule = None if sources == {ParameterSource.DEFAULT} else rule
    with open_invocation("found", options) as invocation:
        session = invocation.connect()
        session.suppress_hook_checks()
        voter_list, is_new = invocation.with_retries(
            lambda: bootstrap.bootstrap_cluster(
                session, expect=expect, rule=given_rule, deadline=invocation.deadline
            )
        )
        if is_new and ManagedService.all():
            terminal.say(f"warning: {LOST_LOCKS}")
        # Even a new cluster may not match, if this command has finished an interrupted bootstrap.
        has_minimum = context.get_parameter_source("min_votes") is not ParameterSource.DEFAULT
        _check_match(voter_list, expect, given_rule, has_minimum=has_minimum)
        voter_set = voter_list.current
        data = {
            "outcome": "founded" if is_new else "already_founded",
            "polity": voter_list.polity.hex(),
            "epoch": voter_list.epoch,
            "quorum": voter_set.q,
            "population": voter_set.n,
            "may_fail": voter_set.n - voter_set.q,
            "rule": str(voter_set.rule),
            "voters": [{"node": e.node, "voter": e.voter.hex()} for e in voter_list.voters],
            "hint": advice(voter_list),
            "seconds": invocation.seconds(),
        }
        return invocation.report(
            Answer(data, bootstrapped(voter_list, is_new=is_new), note=advice(voter_list))
        )


def _check_match(
    voter_list: VoterList, expect: int | None, rule: QuorumRule | None, *, has_minimum: bool
) -> None:
    """Raise FoundingRefused if the existing cluster does not match the given options."""
    voter_set = voter_list.current
    hint = (
        "run `polity voters` to see the current voters and quorum. To change them, use `polity voters add` "
        "or `polity voters rule`"
    )
    if expect is not None and voter_set.n < expect:
        raise FoundingRefused(
            f"the cluster is already bootstrapped with {voter_set.n} voters, not {expect}", hint=hint
        )
    if rule is None or rule == voter_set.rule:
        return
    # A stored rule may have a minimum of 3 that nobody asked for. Repeating its command must still succeed.
    if has_minimum or voter_set.rule != rule._replace(min_votes=SimpleMajority.min_votes):
        raise FoundingRefused(
            f"the cluster is already bootstrapped with a different quorum rule ({voter_set.rule})", hint=hint
        )
