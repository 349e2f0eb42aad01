"""Checks that a job can run on this node, and does not conflict with the cluster."""

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Container, Mapping, Sequence
from datetime import UTC
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import holder_kinds, uses
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.wire.managed_services import managed_services_by_role
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import BadInput, NotStarted, PolityError
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import mail, program
from polity_cli.jobs.schedulers.choice import stored_job
from polity_cli.jobs.schedulers.scheduler import Scheduler, Warn
from polity_cli.roles.run.slots.cron import current_datetime, slot_at
from polity_cli.services.units.managed_service import service_of_role
from polity_cli.services.units.resources import starters
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_line, shell_word

_SHELL_WORDS = "cd", ".", "source", "export", "umask", "ulimit", "exec", "command", "set", "if", "for"
"""A crontab command that starts with one of these words needs a shell."""
_SYNTAX_CHECKING_SHELLS = "/bin/sh", "/bin/bash", "/usr/bin/bash"
"""The shells in which -n is known to check the syntax. It could mean anything to another program."""


def check_command(scheduler: Scheduler, job: JobDefinition, warn: Warn) -> None:
    """Raise PolityError if the job's command cannot start."""
    if job.user is not None:
        environment.account_of(job.user)
    name = job.argv[0]
    shell_program = shutil.which(name)
    search_path = scheduler.search_path(job) or environment.PATH
    job_program = shutil.which(name, path=job.variables.get("PATH", search_path))
    try:
        program.check_startable(job, search_path)
    except PolityError as error:
        if isinstance(error, NotStarted) and not job_program:
            error.hint = _not_found_hint(name, shell_program) or error.hint
        may_be_on_its_disk = os.path.isabs(name) or "PATH" in job.variables or job_program
        if not (job.with_service and may_be_on_its_disk):
            raise
        warn(f"{error}. You can ignore this if it is on a disk that {job.with_service} mounts")
    if shell_program and job_program and not os.path.samefile(shell_program, job_program):
        warn(f"the job runs {job_program}, while your shell runs {shell_program}")
    if error_text := _syntax_error(job):
        warn(f"the command seems to have a shell syntax error, so check its quotes: {error_text}")


def check_crontab_habits(job: JobDefinition, warn: Warn) -> None:
    """Warn about what works in a crontab, but not in the arguments of `polity job add`."""
    if any("\\%" in word for word in job.argv):
        warn(
            "the command contains \\%, which is only needed in a crontab. A job keeps the backslash, so "
            "write % alone"
        )
    if job.variables.get("MAILTO") and job.mail_to is None:
        warn("--env MAILTO only sets a variable. To mail the job's output, use --mail-to")


def _syntax_error(job: JobDefinition) -> str:
    """Return the shell's syntax error for the --shell script, or "", without running the script.

    The error may be a false alarm, for example if the script uses `shopt -s extglob`.
    """
    if job.script is None or job.argv[0] not in _SYNTAX_CHECKING_SHELLS:
        return ""
    try:
        done = subprocess.run(
            [job.argv[0], "-n", "-c", "--", job.script],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            env={},
        )
    except OSError:  # `check_startable` has already reported this
        return ""
    return " ".join(done.stderr.split()) if done.returncode else ""


def pipeline_error(job: JobDefinition) -> BadInput | None:
    """Return an error if the job's script has a pipeline, and does not say which of its failures count."""
    if job.script is None or "SHELL" in job.env_names or not hides_failures(job.script):
        return None
    return BadInput(
        f"{job.role} has a pipeline, so a run would count as done even if its first command fails",
        hint="add `--env SHELL=/bin/bash`, and start the command with `set -o pipefail;`. If only the last "
        "command matters, add `--env SHELL=/bin/sh`",
    )


def hides_failures(script: str) -> bool:
    """Return whether a script has a pipeline whose status is only that of its last command."""
    return "pipefail" not in script and _has_pipe(script)


def _has_pipe(script: str) -> bool:
    """Return whether a script has a | that is not quoted, escaped, or part of || or >|."""
    # With | as the only separator, a quoted '|' stays inside a token instead of looking like the operator.
    lexer = shlex.shlex(re.sub(r"\|\||>\|", ";", script), posix=True)
    lexer.whitespace, lexer.whitespace_split, lexer.commenters = "|", True, ""
    try:
        lexer.get_token()
    except ValueError:  # an unclosed quote hides the rest
        return False
    return bool(lexer.instream.read(1))


def _not_found_hint(name: str, shell_program: str | None) -> str:
    if shell_program:
        return f"a job does not inherit your PATH: use the full path, {shell_line([shell_program])}"
    if name in _SHELL_WORDS or " " in name:
        return "only a shell can run that: put the whole command in single quotes after --shell"
    if "=" in name and "/" not in name.partition("=")[0]:
        return f"to set a variable, put {shell_line(['--env', name])} before the command"
    return ""


def check_mail(job: JobDefinition, warn: Warn) -> None:
    """Warn if --mail-to has no effect. A run is silent about that."""
    if job.mail_to and job.is_private:
        warn("--private-output is never mailed, so --mail-to has no effect")
    elif job.mail_to and mail.sendmail_path() is None:
        old = stored_job(job.role)
        if old is None or old.mail_to != job.mail_to:
            warn("sendmail is not installed, so this node mails no output. `polity job logs` shows it")


def check_node(job: JobDefinition, settings: Settings, managed: Container[str], warn: Warn) -> None:
    """Raise BadInput if this machine cannot have the job. `managed` are the roles of its services."""
    if job.role in managed:
        raise _role_is_service_error(job.role)
    old = stored_job(job.role)
    if old is not None and not old.belongs_to(settings):
        raise BadInput(
            f"this machine already has a job {job.role} for another namespace or another Serf agent",
            hint="choose another name, or first use `polity job remove`",
        )
    if job.with_service and (service := service_of_role(job.with_service)):
        for warning in starters.warnings(service.definition()):
            warn(warning)


class KnownRoles(NamedTuple):
    """What the cluster knows about some roles: their uses by role, and the reports by node."""

    uses: Mapping[str, RoleUse]
    reports: Mapping[str, NodeReport]

    @staticmethod
    def read(session: Session, roles: Sequence[str], deadline: Deadline) -> KnownRoles:
        return KnownRoles(uses.read_all(session, roles, deadline), read_reports(session, roles=roles))


def check_cluster(
    session: Session,
    job: JobDefinition,
    managed: Container[str],
    facts: KnownRoles,
    warn: Warn,
    deadline: Deadline,
) -> dict[str, WorkReport]:
    """Check the job's role with the cluster, and return what other nodes report of it. Raises PolityError."""
    role = job.role
    tenure = session.tenure_of(role, deadline=deadline)
    kind = facts.uses[role].kind if role in facts.uses else None
    if kind is Kind.SERVICE:
        raise _role_is_service_error(role)
    _check_no_election(session, role, tenure, kind, deadline)
    next_time = job.schedule.next(current_datetime(UTC))
    if tenure.has_had(slot_at(int(next_time.timestamp()))):
        warn(
            f"{role} has already run for the slot {tenure.slot}, so all runs scheduled before that will be "
            "skipped. Check the clocks, or choose another name"
        )
    if tenure.is_paused:
        warn(f"{role} is paused until `polity resume {shell_word(role)}`")
    reports = facts.reports
    if role in managed_services_by_role(reports):  # the voters have no record of one that never had a holder
        raise _role_is_service_error(role)
    if _has_new_with_option(job) and job.with_service not in managed:
        _check_service(session, job, deadline)
    others = {
        node: work
        for node, report in reports.items()
        for work in report.work
        if work.role == role and node != session.node
    }
    is_known = others or stored_job(role) or kind is Kind.JOB  # a node that does not answer may have the job
    if not is_known and (error := pipeline_error(job)):
        raise error
    return others


def _check_no_election(
    session: Session, role: str, tenure: Tenure, kind: Kind | None, deadline: Deadline
) -> None:
    """Raise BadInput if the role belongs to an election, whose holder would never let the job run."""
    quoted = shell_word(role)
    steps = f"`polity forget {quoted}`"
    if holder_kinds.is_held_by_election(session, role, role, tenure, deadline):
        cause = f"{tenure.holder} holds it through an election"
        steps = f"`polity resign {quoted}` on {tenure.holder}, and then {steps}"
    elif kind is Kind.ELECTION:
        cause = "it is recorded as an election"
    else:
        return
    raise BadInput(
        f"{role} cannot be a job, because {cause}; nothing was changed",
        hint=f"choose another name, or end the election: first delete `polity elect {quoted}` from the "
        f"crontabs and timers of all nodes. Then run {steps}, and add the job again",
    )


def _has_new_with_option(job: JobDefinition) -> bool:
    """Return whether the --with value is new on this node. Adding an existing job again must not fail."""
    old = stored_job(job.role)
    return bool(job.with_service) and (old is None or old.with_service != job.with_service)


def _check_service(session: Session, job: JobDefinition, deadline: Deadline) -> None:
    """Raise BadInput unless the voters or a node know the role of --with as a service."""
    if _is_recorded_as_service(session, session.name_of(job.with_service, deadline=deadline), deadline):
        return
    all_work = [work for report in read_reports(session).values() for work in report.work]
    services = sorted({composed(work.role) for work in all_work if work.kind == Kind.SERVICE})
    if job.with_service in services:
        return
    known = f"The known services are {', '.join(services)}" if services else "No node reports a service"
    raise BadInput(
        f"{job.role} cannot run with {job.with_service}, which is not the role of a service",
        hint=f"add that service first, or correct --with. {known}",
    )


def _is_recorded_as_service(session: Session, role: str, deadline: Deadline) -> bool:
    use = uses.read(session, role, deadline)
    return use is not None and use.kind is Kind.SERVICE


def _role_is_service_error(role: str) -> BadInput:
    return BadInput(
        f"{role} is the role of a service, so a job cannot use that name",
        hint=f"choose another name. If that service no longer exists, run `polity forget {shell_word(role)}`",
    )
