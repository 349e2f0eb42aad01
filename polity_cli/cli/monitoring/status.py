"""`polity status`."""

import json
import sys
from time import sleep
from typing import Any

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.cli.common.terminal import printable, write_answer
from polity_cli.cli.monitoring.status_text import screen
from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput, WorkNotDone
from polity_cli.status.status import Status, StatusView
from polity_cli.status.work import Level, Work

_INTERVAL_S = 1.0
"""`Status` itself decides how often it asks the voters."""
_CLEAR = "\x1b[H\x1b[J"


def _explain_extra_arguments(role: str, *_: str) -> BadInput:
    return BadInput(
        "`polity status` shows the whole cluster, and takes no role",
        hint=f"to see the holder and the standbys of one role, run `polity who {shell_word(role)}`",
    )


@click.command(
    cls=Command,
    short_help="Show whether all work is being done.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={3: "no: work is not being done; with --strict, also a warning"},
    example="polity status --watch",
    explain_extra_arguments=_explain_extra_arguments,
)
@click.option("--strict", is_flag=True, help="Exit with 3 for a warning too.")
@click.option("--all", "shows_all", is_flag=True, help="List all roles and nodes, even beyond one screen.")
@click.option("--watch", is_flag=True, help="Show each change, until interrupted.")
@json_option
@with_location
def status(strict: bool, shows_all: bool, watch: bool, as_json: bool, location: Location) -> int:
    """Show whether all work is being done: problems first, then services, jobs and nodes.

    Work is not being done if a service is down, idle or fails again and again, or if a job failed, was cut
    off or missed, or still runs at its next time. A warning means that the next failure may stop work: a
    service has no fit standby, a node cannot write, the quorum has nothing to spare, or nodes differ.

    The verdict rests on what the voters have decided, and on what each node's agent reports. Of a node that
    sends no report, nothing is known, and the last lines name that node.

    Runs record by themselves what their role is. `polity forget ROLE` retires a service or a job.
    """
    with open_invocation("status", Options(as_json=as_json, location=location)) as invocation:
        reader = Status(invocation.settings, is_once=not watch, client=invocation.client())
        shown = None
        while watch:
            view = reader.read()
            if (current := _data(view) | {"asked": None, "confirmed": None}) != shown:
                shown = current
                if not write_answer(_update(view, as_json=as_json, shows_all=shows_all)):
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
    return WorkNotDone(work.headline[0].lower() + work.headline[1:])


def _data(view: StatusView) -> dict[str, Any]:
    return {key: view.data[key] for key in ("node", "outcome", "asked", "work", "electorate", "nodes")}


def _update(view: StatusView, *, as_json: bool, shows_all: bool) -> str:
    if as_json:
        failure = {"error": str(view.error), "hint": view.error.hint} if view.error else {}
        return json.dumps({"command": "status", **_data(view), **failure})
    lines = screen(view, shows_all=shows_all)
    if view.error is not None:
        lines = [f"Unknown: {view.error}", f"  {view.error.hint}", *lines]
    text = "\n".join(map(printable, lines))
    return _CLEAR + text if sys.stdout.isatty() else f"{text}\n"
