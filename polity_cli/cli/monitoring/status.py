"""Implements `polity status`, which shows the health of the whole cluster."""

import json
import sys
from typing import Any

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.cli.common.terminal import has_reader, printable, status_line, write_answer
from polity_cli.cli.monitoring.status_text import screen
from polity_cli.errors import BadInput, WorkNotDone
from polity_cli.monitoring.status.status import Status, StatusView
from polity_cli.monitoring.status.work import Level, Work
from polity_cli.system.clock import sleep
from polity_cli.system.shell import shell_word

_INTERVAL_S = 1.0
"""The refresh interval for --watch. `Status` itself decides how often it asks the voters."""
_CLEAR_SCREEN = "\x1b[H\x1b[J"


def _explain_extra_arguments(role: str, *_: str) -> BadInput:
    return BadInput(
        "`polity status` shows the whole cluster, and takes no role",
        hint=f"to see the holder and the standbys of one role, run `polity who {shell_word(role)}`",
    )


@click.command(
    cls=Command,
    short_help="Show the health of all services, jobs and nodes.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={3: "there is an error, such as a service that is down; with --strict, also a warning"},
    example="polity status --watch",
    explain_extra_arguments=_explain_extra_arguments,
)
@click.option("--strict", is_flag=True, help="Also exit with status 3 if there are only warnings.")
@click.option(
    "--all",
    "shows_all",
    is_flag=True,
    help="List all roles and nodes, even if they do not fit on one screen.",
)
@click.option("--watch", is_flag=True, help="Show the status again after each change, until interrupted.")
@json_option
@with_location
def status(strict: bool, shows_all: bool, watch: bool, as_json: bool, location: Location) -> int:
    """Show the health of the cluster: problems first, then services, jobs and nodes.

    An error means that something is not running as it should. For example, a service is down, idle or keeps
    crashing, or a job failed, was interrupted, was missed, or is still running when its next run is due.

    A warning means that the next failure may cause an outage. For example, a service has no standby that can
    take over, a node cannot write to its disk, no more voters may fail, or the configuration differs between
    nodes.

    The status is based on the voters' decisions and on the reports of `polity agent` on each node. Nodes that
    send no report cannot be checked, and are listed at the end. Services and jobs appear automatically. To
    remove one that you no longer use, run `polity forget ROLE`.
    """
    with open_invocation("status", Options(as_json=as_json, location=location)) as invocation:
        reader = Status(invocation.settings, is_once=not watch, client=invocation.client())
        shown = None
        while watch:
            if not has_reader():
                return 0
            invocation.show_status()
            view = reader.read()
            status_line.stop()
            if (current := _data(view) | {"asked": None, "confirmed": None}) != shown:
                shown = current
                if not write_answer(_format_update(view, as_json=as_json, shows_all=shows_all)):
                    return 1
            sleep(_INTERVAL_S)
        view = reader.read()
        error = view.error or _work_not_done(view.work, strict=strict)
        data = {"outcome": "error"} if view.data["outcome"] == "error" else _data(view)
        answer = Answer(data, "\n".join(screen(view, shows_all=shows_all)), error)
        return invocation.report(answer, is_error_shown=isinstance(error, WorkNotDone))


def _work_not_done(work: Work | None, *, strict: bool) -> WorkNotDone | None:
    if work is None or work.level is None:
        return None
    if work.level is Level.WARNING and not strict:
        return None
    return WorkNotDone(work.summary[0].lower() + work.summary[1:])


def _data(view: StatusView) -> dict[str, Any]:
    return {key: view.data[key] for key in ("node", "outcome", "asked", "work", "electorate", "nodes")}


def _format_update(view: StatusView, *, as_json: bool, shows_all: bool) -> str:
    if as_json:
        failure = {"error": str(view.error), "hint": view.error.hint} if view.error else {}
        return json.dumps({"command": "status", **_data(view), **failure})
    lines = screen(view, shows_all=shows_all)
    if view.error is not None:
        lines = [f"Unknown: {view.error}", f"  {view.error.hint}", *lines]
    text = "\n".join(map(printable, lines))
    return _CLEAR_SCREEN + text if sys.stdout.isatty() else f"{text}\n"
