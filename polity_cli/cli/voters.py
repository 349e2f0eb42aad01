"""`polity voters`: shows the electorate. The subcommands are in the other modules `voters_*`."""

import click
from click.core import ParameterSource

from polity_cli.cli import voters_change
from polity_cli.cli.command import Answer, Invocation, run_in_session
from polity_cli.cli.electorate_text import voter_table
from polity_cli.cli.options import CommandGroup, Options, with_options
from polity_cli.cli.repeat import answer_or_watch
from polity_cli.cli.voters_reconcile import reconcile
from polity_cli.cli.voters_rescue import rescue
from polity_cli.membership.advice import summary
from polity_cli.membership.voters import voter_list


@click.group(
    cls=CommandGroup,
    short_help="Show the voters, which of them answer, and how many may fail.",
    exits=(2, 5, 7, 8, 130),
    example="polity voters",
    invoke_without_command=True,
)
@click.option("--watch", is_flag=True, help="Print the table again after each change, until interrupted.")
@with_options
@click.pass_context
def voters(context: click.Context, watch: bool, options: Options) -> None:
    """Show the voters, which of them answer, the quorum, and how many voters may still fail.

    Each line has a node, its status in Serf, and whether its voter answers. Nodes that answer as voters but
    are not enrolled are listed too; their votes do not count. While the electorate changes, the table shows
    which voters join and leave, and each decision needs a quorum of the old and of the new voters.

    Exits with 0 even if there is no quorum (`has_quorum` in JSON), and with 5 if no voter answers.
    """
    if context.invoked_subcommand is not None:
        if any(
            context.get_parameter_source(name) not in (ParameterSource.DEFAULT, None)
            for name in context.params
        ):
            raise click.UsageError(f"put the options after the subcommand {context.invoked_subcommand}")
        return

    def work(invocation: Invocation) -> Answer:
        return answer_or_watch(
            lambda: _look(invocation.with_new_deadline()),
            invocation.interruption,
            watch=watch,
            as_json=options.as_json,
        )

    run_in_session("voters", options, work)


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


def _look(invocation: Invocation) -> Answer:
    found = invocation.with_retries(lambda: voter_list(invocation.session, deadline=invocation.deadline))
    data = summary(found)
    return Answer(
        {"command": "voters", **data, "seconds": invocation.seconds()},
        voter_table(found),
        note=str(data["hint"]),
    )
