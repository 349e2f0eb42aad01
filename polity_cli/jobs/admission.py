"""The checks of `polity job add`: whether a job can work on this node, and in its cluster."""

import os
import shutil
from collections.abc import Callable, Mapping

from polity_cli.consensus.names import composed
from polity_cli.consensus.shell import shell_line
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.errors import BadInput, NotStarted, PolityError
from polity_cli.jobs import program
from polity_cli.jobs.definition import Definition
from polity_cli.wire.report import NodeReport

Warn = Callable[[str], object]
_SHELL_WORDS = "cd", ".", "source", "export", "umask", "ulimit", "exec", "command", "set", "if", "for"
"""How lines of crontabs begin that only a shell can run."""


def check_command(job: Definition, warn: Warn) -> None:
    """Raise PolityError if the job's command cannot start. This process gets the PATH of a job."""
    program.account_of(job.user)
    name = job.argv[0]
    in_shell = shutil.which(name)
    os.environ["PATH"] = program.PATH
    in_job = shutil.which(name, path=job.variables.get("PATH"))
    try:
        program.check_startable(job)
    except PolityError as error:
        if isinstance(error, NotStarted) and not in_job:
            error.hint = _not_found_hint(name, in_shell) or error.hint
        may_be_on_its_disk = os.path.isabs(name) or "PATH" in job.variables or in_job
        if not (job.with_service and may_be_on_its_disk):
            raise
        warn(f"{error}. That is fine if it comes with a disk of {job.with_service}")
    if in_shell and in_job and not os.path.samefile(in_shell, in_job):
        warn(f"the job runs {in_job}, while your shell runs {in_shell}")
    if any("\\%" in word for word in job.argv):
        warn("the command has \\%, as a crontab needs it. A job keeps the backslash, so write % alone")


def _not_found_hint(name: str, in_shell: str | None) -> str:
    if in_shell:
        return f"a job does not get your PATH: write {shell_line([in_shell])}"
    if name in _SHELL_WORDS or " " in name:
        return "only a shell can run that: put the whole command in single quotes after --shell"
    if "=" in name and "/" not in name.partition("=")[0]:
        return f"to set a variable, give {shell_line(['--env', name])} before the command"
    return ""


def check_service(job: Definition, use: RoleUse | None, reports: Mapping[str, NodeReport]) -> None:
    """Raise BadInput unless the voters' record `use`, or a report, shows the role of --with as a service."""
    if use is not None and use.kind is Kind.SERVICE:
        return
    all_work = [work for report in reports.values() for work in report.work]
    services = sorted({composed(work.role) for work in all_work if work.kind == Kind.SERVICE})
    if job.with_service in services:
        return
    known = f"The nodes report {', '.join(services)}" if services else "No node reports a service"
    raise BadInput(
        f"{job.role} cannot run with {job.with_service}, which is not the role of a service",
        hint=f"add that service first, or correct --with. {known}",
    )
