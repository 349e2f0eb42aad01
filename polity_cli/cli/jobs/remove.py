"""Implements `polity job remove`, which deletes a job and, on the last node, retires its role."""

import click

from polity_cli.cli.common.adding import dry_run_option, preview
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    json_option,
)
from polity_cli.cli.common.retirement import retire
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import ElectionAborted
from polity_cli.jobs.removal import check_not_running
from polity_cli.jobs.results.history_recorder import HistoryRecorder
from polity_cli.jobs.schedulers.choice import check_not_of_other_user, find_removable
from polity_cli.jobs.schedulers.scheduler import Scheduler


@click.command(
    cls=Command,
    short_help="Remove a job from this node.",
    exits=(2, 3, 8, 130),
    meanings={
        3: "the job's command is running on this node",
        8: "the job belongs to another user, or its timer or cron entry cannot be removed",
    },
    example="polity job remove backup",
)
@click.argument("role", metavar="JOB")
@click.option("--interrupt", "interrupts", is_flag=True, help="Stop the job's command if it is running here.")
@dry_run_option
@json_option
def remove(role: str, interrupts: bool, dry_run: bool, as_json: bool) -> int:
    """Remove a job from this node. This deletes its timer or cron entry and its output, but not its history.

    Without --interrupt, it refuses while the job's command is running on this node.

    If all other nodes confirm that they do not have the job, its role is also retired, as with `polity
    forget`.
    """
    with open_invocation("job remove", Options(as_json=as_json)) as invocation:
        return invocation.report(
            _carry_out(invocation, check_role(role), interrupts=interrupts, dry_run=dry_run)
        )


def _carry_out(invocation: Invocation, role: str, *, interrupts: bool, dry_run: bool) -> Answer:
    data: dict[str, object] = {"role": role, "files": [], "retired": False}
    found = find_removable(role)
    if found is None:
        check_not_of_other_user(role, invocation.settings)
        return Answer({"outcome": "not_added", **data}, f"the job {role} was not added on this node")
    scheduler, plan = found
    data["files"] = plan.files.paths
    if not interrupts:
        check_not_running(scheduler, role)
    if dry_run:
        stop = ["would stop its command, which is running"] if scheduler.is_running(role) else []
        return preview(data, plan.files, [*stop, plan.effect])

    with scheduler.changing([role]):
        data["retired"], retirement = remove_and_retire(invocation, scheduler, role)
    sentences = [sentence for sentence in (plan.result, retirement, plan.remains) if sentence]
    return Answer({"outcome": "removed", **data}, " ".join(sentences))


def remove_and_retire(invocation: Invocation, scheduler: Scheduler, role: str) -> tuple[bool, str]:
    """Remove a job while holding `Scheduler.changing`, and return the result of `retire`."""
    retirement = False, ""
    if job := scheduler.remove(role):
        HistoryRecorder(scheduler, job).note_removal()
        retirement = retire(invocation, job.role, job.options)
        if invocation.interruption.signal:
            raise ElectionAborted(
                f"interrupted; {role} is removed from this node, but its role may not be retired",
                may_take_effect=True,
                hint="run the same command again",
            )
    scheduler.finish_removal(role)
    return retirement
