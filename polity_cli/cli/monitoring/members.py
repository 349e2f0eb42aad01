"""Implements `polity members`, which lists the live members of the Serf cluster."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.cli.common.terminal import printable
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.serf.member_status import MemberStatus


@click.command(cls=Command, exits=(2, 7, 8, 130), example="polity members")
@json_option
@with_location
def members(as_json: bool, location: Location) -> int:
    """List the live Serf members and their addresses.

    Each line has a name and an IP address without the port, and the lines are sorted by name. An IPv6 address
    is in brackets, except with --json.

    The list comes from the local Serf agent, and includes members that do not run polity. It needs no quorum,
    so during a network partition it shows only this node's side. `polity voters` lists the voters.
    """
    with open_invocation("members", Options(as_json=as_json, location=location)) as invocation:
        invocation.interruption.listen()
        with connect_to_serf(invocation.settings) as serf:
            known = serf.members()
        invocation.interruption.defer_signals()
        live = sorted((member.name, member.addr) for member in known if member.status == MemberStatus.ALIVE)
        rows = [{"name": name, "address": address} for name, address in live]
        text = "\n".join(_line(name, address) for name, address in live)
        return invocation.report(Answer({"members": rows}, text))


def _line(name: str, address: str) -> str:
    """Return a member's line. A script can append ":PORT" to it."""
    host = f"[{address}]" if ":" in address else address
    return f"{printable(name)} {host}"
