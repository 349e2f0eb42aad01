"""Gives the nodes of a local cluster jobs of their own, and stands in for their cron."""

import os
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.results import history_files
from polity_cli.jobs.results.history_records import ScheduleRecord, line_of
from polity_cli.jobs.schedulers.cron.job_file import JobFile, text_of
from polity_cli.jobs.schedulers.names import crontab_folder, name_of
from tests.support.clusters import wait_until_voting


def give_homes(nodes):
    """Restarts the agents, each with its node's folder as the home directory, and an unreadable crontab."""
    for node in nodes:
        crontab = node.folder / "bin/crontab"
        crontab.parent.mkdir()
        crontab.write_text("#!/bin/sh\nexit 2\n")
        crontab.chmod(0o755)
        env = {**node.settings.env, "HOME": str(node.folder), "PATH": f"{crontab.parent}:{node.env['PATH']}"}
        node.settings = replace(node.settings, env=env)
        node.kill_voter()
        node.voter_log.write_text("")
        node.start_voter()
    wait_until_voting(nodes)


def store_job(node, role, script="true", line="@yearly", *, options=(), **fields):
    """Stores a job whose latest time is still to be run. It works as if an earlier version had added it."""
    options = {"rpc_addr": node.rpc_addr, "state_dir": str(node.state_dir), **dict(options)}
    job = JobDefinition(role, ("/bin/sh", "-c", script), Schedule(line, "UTC"), options, since=1, **fields)
    file = JobFile.of(role, str(node.folder))
    os.makedirs(file.folder, exist_ok=True)
    Path(file.path).write_text(text_of(job))


def start_as_cron(node, role):
    return node.polity("job", "from-cron", name_of(role), timeout_s=120)


@contextmanager
def started_as_cron(node, role):
    with node.popen("job", "from-cron", name_of(role)) as runner:
        yield runner


def history_folder(node):
    return history_files.folder_in(crontab_folder(str(node.folder)), "polity", node.rpc_addr)


def record_schedule(node, role, line, since_at):
    path = history_folder(node) / history_files.SCHEDULES / name_of(role)
    history_files.append(path, line_of(ScheduleRecord(role, int(since_at), line, "UTC")))
