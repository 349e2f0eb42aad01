"""Implements `polity service accept-loss`, which lets a service start on an outdated DRBD replica."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import BadInput
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.managed_service import service_of_role
from polity_cli.services.units.setup import mirrors


@click.command(
    cls=Command,
    short_help="Start a service on an outdated DRBD replica, losing data.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={
        3: "another node may be running ROLE or has current data, or the voters did not confirm",
        8: "you are not root, systemd is not running, or this node has no complete copy of the data",
    },
    example="polity service accept-loss db",
)
@click.argument("role")
@click.option("--yes", is_flag=True, help="Accept the data loss. Without this option, nothing is changed.")
@with_options
def accept_loss(role: str, yes: bool, options: Options) -> int:
    """Allow the service ROLE to start on this node, even though its DRBD replica may be missing recent
    writes.

    Do this only if the node with the latest data will not come back in time, and power that node off first.
    If it comes back later, its data is overwritten. Without --yes, the command only reports what would be
    lost.
    """
    with open_invocation("service accept-loss", options) as invocation:
        check_role(role)
        inspection.check_systemd(as_root=True)
        service = service_of_role(role)
        resource = mirrors.resource_of(service.definition()) if service else None
        if resource is None:
            raise BadInput(
                f"{role} has no DRBD disk with --fence disk on this node",
                hint="run this command on the node whose data you want to keep. `polity service list` shows "
                "the roles",
            )
        session = invocation.connect()
        node = session.node
        data = {"role": role, "node": node}
        loss = mirrors.find_loss(session, role, resource, invocation.deadline)
        if loss is None:
            return invocation.report(
                Answer(
                    {"outcome": "not_stale", **data},
                    f"{role} can already start with the data on {node}; nothing was changed",
                )
            )
        if not yes and loss.is_confirmation:
            raise BadInput(
                f"nothing was changed: the disk in {node} does not match the one recorded as up to date. "
                f"Using it loses {loss.text}, and overwrites the other node's copy",
                hint=f"if {role} last ran on this very disk, only the record is wrong: add --yes. "
                "Otherwise attach the previous disk again if you can",
            )
        if not yes:
            raise BadInput(
                f"nothing was changed: starting on {node} permanently loses {loss.text}",
                hint="bring the other node back if you can. Otherwise power it off, and only then add --yes",
            )
        loss.accept(session)
        text = f"{role} can start on {node}, without {loss.text}"
        if loss.is_confirmation:
            text = f"the disk in {node} is now recorded as having the latest data for {role}"
        return invocation.report(Answer({"outcome": "accepted", **data}, text))
