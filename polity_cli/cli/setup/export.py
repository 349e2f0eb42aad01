"""`polity export`."""

import sys

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, json_option
from polity_cli.setup.export import add_lines, script
from polity_cli.setup.not_carried import not_carried
from polity_cli.units.guards import inspection


@click.command(
    cls=Command,
    short_help="Print this node's services and jobs as a shell script.",
    exits=(2, 8, 130),
    meanings={8: "no systemd"},
    example="polity export >setup.sh",
)
@json_option
def export(as_json: bool) -> int:
    """Print a shell script with the `add` line of each service and job of this node.

    `ssh db1 polity export | sh` sets up a node that has joined, and has the units, programs and users that
    the lines name. If a line fails, the script goes on, and ends with 1. It may be repeated. If it is cut
    short, it does nothing.

    Drop-ins, settings and other files that the script does not carry are named on stderr and in its comments.
    The script has each command and each --env in full. This command asks no other node.
    """
    with open_invocation("export", Options(as_json=as_json)) as invocation:
        inspection.check_systemd(as_root=False)
        lines = list(add_lines())
        notes = not_carried(lines)
        text = script(lines, notes)
        if not as_json:
            _say_notes(notes, has_lines=bool(lines))
        if sys.stdout is not None:  # a shell must get the bytes that the units have
            sys.stdout.reconfigure(encoding=sys.getfilesystemencoding())  # type: ignore[union-attr]
        data = {"roles": [line.role for line in lines], "script": text + "\n", "not_carried": notes}
        return invocation.report(Answer(data, text))


def _say_notes(notes: list[str], *, has_lines: bool) -> None:
    if not has_lines:
        terminal.say("polity: no service and no job was added on this node")
    if notes:
        terminal.say("polity: the script does not carry:")
    for note in notes:
        terminal.say(f"  {note}")
