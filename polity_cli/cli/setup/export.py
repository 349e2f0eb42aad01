"""Implements `polity export`, which prints this node's services and jobs as a shell script."""

import os
import stat
import sys
from contextlib import suppress

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, json_option
from polity_cli.setup.export import add_commands, script
from polity_cli.setup.not_carried import not_carried


@click.command(
    cls=Command,
    short_help="Print this node's services and jobs as a shell script.",
    exits=(2, 8, 130),
    meanings={8: "this node has units, but systemd does not answer"},
    example="polity export >setup.sh",
)
@json_option
def export(as_json: bool) -> int:
    """Print a shell script that adds this node's services and jobs on another node.

    For example, run `ssh db1 polity export | sh` on a new node. That node must have joined the cluster, and
    must have the required units, programs and users. If a command fails, the script continues and exits with
    status 1. It is safe to run again, and a truncated copy does nothing.

    Drop-ins, settings and other files that you need to copy yourself are listed on stderr and in the script's
    comments. The script contains the --env values of your own jobs, so a file that receives it is made
    private. No other node is contacted.
    """
    with open_invocation("export", Options(as_json=as_json)) as invocation:
        commands = list(add_commands())
        notes = not_carried(commands)
        text = script(commands, notes)
        if not as_json:
            _say_notes(notes, has_commands=bool(commands))
        if sys.stdout is not None and any(command.variables for command in commands):
            _make_output_private()
        if sys.stdout is not None:  # the script must contain the same bytes as the units
            sys.stdout.reconfigure(encoding=sys.getfilesystemencoding())  # type: ignore[union-attr]
        data = {"roles": [command.role for command in commands], "script": text + "\n", "not_carried": notes}
        return invocation.report(Answer(data, text))


def _make_output_private() -> None:
    """Keep other users from reading the file to which the shell has redirected the output, if any."""
    with suppress(OSError):
        mode = os.fstat(sys.stdout.fileno()).st_mode
        if stat.S_ISREG(mode):
            os.fchmod(sys.stdout.fileno(), mode & stat.S_IRWXU)


def _say_notes(notes: list[str], *, has_commands: bool) -> None:
    if not has_commands:
        terminal.say("polity: this node has no services or jobs to export")
    if notes:
        terminal.say("polity: the script does not include the following, so check them on the new node:")
    for note in notes:
        terminal.say(f"  {note}")
