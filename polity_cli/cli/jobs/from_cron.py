"""Implements the hidden `polity job from-cron`, which a job's entry in a crontab runs."""

import os

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Command
from polity_cli.cli.jobs.runner import JobRunner
from polity_cli.errors import Unfit
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import program
from polity_cli.jobs.schedulers.choice import CRONTAB, StoredJob
from polity_cli.jobs.schedulers.cron.checks import why_undefined
from polity_cli.jobs.schedulers.cron.cron_entries import lines_by_name
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.system.crontab import CrontabText, read_crontab
from polity_cli.system.shell import shell_word


@click.command("from-cron", cls=Command, hidden=True)
@click.argument("name")
@click.option("--report", help="Make this a manual run, and write its result to this file.")
def from_cron(name: str, report: str | None) -> int:
    """Run a job from its entry in a crontab. Entries survive upgrades, so the arguments must not change."""
    file = JobFile(name)
    job = file.definition()
    if job is None and report is None and _has_no_entry(name):
        return 0  # it was removed just after cron had started it
    if job is None:
        problem, hint = why_undefined(file)
        raise Unfit(f"the job {name} cannot start, because {problem}", hint=hint)
    if report is None:
        file.note_start()
    inherited_path = "" if program.changes_user(job.user) else os.environ.get("PATH", "")
    os.environ["PATH"] = environment.search_path(inherited_path)
    runner = JobRunner(StoredJob(CRONTAB, job), _command_of, report)
    if report:
        return runner.run_and_forward()
    return _run_for_mail(runner, job) if runner.is_due else 0


def _has_no_entry(name: str) -> bool:
    try:
        return name not in lines_by_name(CrontabText(read_crontab()))
    except Unfit:
        return False


def _command_of(job: JobDefinition) -> tuple[str, ...]:
    if program.changes_user(job.user):  # root's crontab may have passwords
        argv = program.command_without_inherited_variables(job)
    else:  # cron has already prepared this user's environment
        argv = program.command_of(job._replace(has_cron_environment=False, has_cron_umask=False))
    return program.with_errors_on_stdout(argv)


def _run_for_mail(runner: JobRunner, job: JobDefinition) -> int:
    """Run the job so that cron mails polity's own reports, and a failure unless polity mails the output."""
    if job.mail_to == "":
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    capture = runner.new_capture([])
    os.dup2(capture.input, 1)
    try:
        code = runner.run(capture)
        runner.mail_output(code)
        if code and not job.mails_output and capture.last_output is not None:
            _say_failure(job, code, capture.last_output)
        return code
    finally:
        capture.flush()


def _say_failure(job: JobDefinition, code: int, output: bytes) -> None:
    text = f"polity: {job.role} exited with status {code}"
    if job.is_private:
        terminal.say(f"{text}; `polity job logs {shell_word(job.role)}` on this node shows its output")
    elif output:
        terminal.say(f"{text}; its last output was:")
        terminal.write_stderr(output.decode(errors="backslashreplace").removesuffix("\n") + "\n")
    else:
        terminal.say(f"{text}, without any output")
