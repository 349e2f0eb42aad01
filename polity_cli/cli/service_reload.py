"""`polity service reload`."""

import click

from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, json_option
from polity_cli.errors import BadInput, StillWorking
from polity_cli.units import inspection, reloading
from polity_cli.units.reloading import Reloaded, Result
from polity_cli.units.tie import Tie


@click.command(
    "reload",
    cls=Command,
    short_help="Let this node's supervisors take up new code, under their running work.",
    exits=(2, 3, 8, 130),
    meanings={3: "no: a supervisor keeps its old code, and its work", 8: "no systemd, or not root"},
    example="polity service reload",
)
@click.argument("role", required=False)
@json_option
def reload_services(role: str | None, as_json: bool) -> int:
    """Replace the supervisor of each service on this node, or that of ROLE, by the installed version.

    No service stops or moves. Each supervisor tries the new program first, and keeps working if that fails. A
    holder needs a quorum or a pin for this. `systemctl reload polity-service@NAME` does the same for one
    supervisor.

    A supervisor that is too old to replace itself is restarted if it only stands by, unless you give ROLE.
    """
    with open_invocation("service reload", Options(as_json=as_json)) as invocation:
        inspection.check_systemd(as_root=True)
        done = list(reloading.reload_all()) if role is None else [reloading.reload_one(_tie_named(role))]
        return invocation.report(answer_of(done))


def _tie_named(name: str) -> Tie:
    for tie in Tie.all():
        if name in (tie.supervisor, tie.definition().role):
            return tie
    raise BadInput(f"this node has no service {name}", hint="`polity service list` shows the roles")


def answer_of(done: list[Reloaded]) -> Answer:
    rows = [{"role": tie.definition().role, "result": result, "why": why} for tie, result, why in done]
    replaced = [row["role"] for row in rows if row["result"] is Result.REPLACED]
    text = "\n".join(f"the supervisor of {role} runs the installed version" for role in replaced)
    problems = [
        f"the supervisor of {row['role']} was not replaced: {row['why']}" for row in rows if row["why"]
    ]
    if not problems:
        return Answer({"outcome": "reloaded", "supervisors": rows}, text or "no supervisor runs on this node")
    hint = "correct that, and run `polity service reload` again"
    if any(row["result"] is Result.TOO_OLD for row in rows):
        hint = "nothing was stopped. Once this node only stands by, as during its next drain, run "
        hint += "`polity service reload` again"
    error = StillWorking("; ".join(problems), hint=hint)
    return Answer({"outcome": "incomplete", "supervisors": rows}, text, error=error)
