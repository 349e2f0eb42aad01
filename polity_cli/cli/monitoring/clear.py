"""Implements `polity clear`, which makes nodes forget a failed start."""

from contextlib import suppress

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.operations.reports import active_nodes, alive_nodes, clear_role
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import BadInput, NoQuorum, Unfit


@click.command(
    cls=Command,
    short_help="Clear a recorded failure after you have fixed its cause.",
    exits=(2, 7, 8, 130),
    meanings={8: "`polity agent` did not answer on a node"},
    example="polity clear web --node db2",
)
@click.argument("role")
@click.option("--node", metavar="NODE", help="Clear the failure only on this node [default: all live nodes].")
@with_options
def clear(role: str, node: str | None, options: Options) -> int:
    """Clear the record of a failed start of ROLE, after you have fixed the cause.

    A node on which a service failed to start is marked `unfit`: other standbys are tried first, and a drain
    does not rely on it. A successful start on that node also clears the mark. For a job in a crontab, this
    command makes the nodes forget its schedule until it next runs.

    The command also clears the error that two nodes had the same disk mounted, so check the file system
    first. It does not start or stop anything.
    """
    check_role(role)
    with open_invocation("clear", options) as invocation:
        session = invocation.connect()
        nodes = sorted(active_nodes(session) if node is None else alive_nodes(session))
        if node is not None:
            if (node := known_as(node, nodes)) not in nodes:
                raise BadInput(
                    f"{node} is not a live member of the Serf cluster",
                    hint=f"these nodes are alive: {', '.join(nodes)}",
                )
            nodes = [node]
        with suppress(NoQuorum):
            role = session.name_of(role, deadline=invocation.deadline)
        if not (answers := clear_role(session, role, nodes, keeps_managed_service=True)):
            raise Unfit(
                f"`polity agent` did not answer on {', '.join(nodes)}",
                hint="failed starts are recorded only on nodes that run `polity agent`. If it should be "
                "running, run `polity doctor` there",
            )
        remembered = {name: _describe_cleared(work) for name, work in sorted(answers.items())}
        clearable = {name: what for name, what in remembered.items() if what}
        silent = [name for name in nodes if name not in answers]
        lines = [f"cleared on {name}: {what}" for name, what in clearable.items()]
        if not clearable:
            lines.append(f"{role} had nothing to clear")
        if silent:
            lines.append(f"no answer from {', '.join(silent)}")
        data = {"outcome": "cleared", "role": role, "cleared": [*clearable], "silent": silent}
        return invocation.report(
            Answer(data, "\n".join(map(printable, lines)), _unreachable_agent_error(session, silent))
        )


def _describe_cleared(work: WorkReport) -> str:
    double_mount = (
        work.mounted_beside
        and f"it had the disk mounted while the disk was assigned to {work.mounted_beside}"
    )
    return "; ".join(filter(None, (double_mount, work.failure or work.line)))


def _unreachable_agent_error(session: Session, silent: list[str]) -> Unfit | None:
    """Return an error if any of the `silent` nodes has an agent. Nodes without one record no failures."""
    nodes = session.agent_nodes().intersection(silent)
    if not nodes:
        return None
    return Unfit(
        f"`polity agent` did not answer on {', '.join(sorted(nodes))}, so a failure may still be recorded "
        "there",
        hint="run `polity doctor` there, and then run this command again",
    )
