"""Implements `polity service reload`, which replaces supervisors without stopping their services."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, json_option
from polity_cli.errors import StillWorking
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.setup import reloading
from polity_cli.services.units.setup.reloading import Reloaded, ReloadResult


@click.command(
    "reload",
    cls=Command,
    short_help="Reload this node's supervisors without stopping their services.",
    exits=(2, 3, 8, 130),
    meanings={
        3: "a supervisor could not be replaced, and keeps running its service with the old version",
        8: "you are not root, or systemd is not running",
    },
    example="polity service reload",
)
@click.argument("role", required=False)
@json_option
def reload_services(role: str | None, as_json: bool) -> int:
    """Switch the supervisors on this node, or only that of ROLE, to the installed version of polity.

    A supervisor is the process that manages one service. No service stops or moves. Each supervisor tests the
    new version first, and keeps running the old one if the test fails. On the active node, the cluster must
    have a quorum or the service must be pinned. `systemctl reload polity-service@NAME` does the same for one
    supervisor.
    """
    with open_invocation("service reload", Options(as_json=as_json)) as invocation:
        invocation.interruption.abort_on_signal()
        inspection.check_systemd(as_root=True)
        if role is None:
            return invocation.report(answer_of(list(reloading.reload_all())))
        return invocation.report(answer_of([reloading.reload_one(reloading.service_named(role))]))


def answer_of(done: list[Reloaded]) -> Answer:
    """Return an answer that lists the reloaded supervisors, and why any others were not reloaded."""
    rows = []
    lines = []
    problems = []
    for service, result, why in done:
        role = service.definition().role
        rows.append({"role": role, "result": result, "why": why})
        if result is ReloadResult.REPLACED:
            lines.append(f"the supervisor of {role} runs the installed version")
        elif result is ReloadResult.NOT_RUNNING:
            lines.append(f"the supervisor of {role} is not running")
        if why:
            problems.append(f"the supervisor of {role} was not replaced: {why}")
    text = "\n".join(lines)
    if not problems:
        return Answer(
            {"outcome": "reloaded", "supervisors": rows},
            text or "no service supervisor is running on this node",
        )
    error = StillWorking("; ".join(problems), hint="fix the problem, and run `polity service reload` again")
    return Answer({"outcome": "incomplete", "supervisors": rows}, text, error=error)
