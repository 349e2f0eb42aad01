"""Tests which processes of a `--with` job an unmount waits for."""

import subprocess

from polity_cli.services.units.resources import disk_jobs
from polity_cli.system import processes


def test_an_unmount_does_not_wait_for_a_job_that_survives_sigkill(monkeypatch):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as job:
        monkeypatch.setattr(processes, "children", lambda runner: [2])
        monkeypatch.setattr(processes, "family", lambda watchdog: [watchdog, job.pid])
        monkeypatch.setattr(processes, "state_of", lambda pid: "D")
        assert disk_jobs.command_processes(1) == [job.pid]
        job.kill()  # the signal stays pending until the process is reaped
        assert disk_jobs.command_processes(1) == []
