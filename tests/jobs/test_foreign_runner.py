"""Any user can bind the name of a job's socket, but cannot make a process count as the job's runner."""

import os

import pytest

from polity_cli.jobs.schedulers.cron.runner_socket import runner_of, showing_run


def test_another_users_socket_is_no_runner(monkeypatch):
    role = f"backup-{os.getpid()}"
    with showing_run(role, stop=pytest.fail):
        assert runner_of(role) == os.getpid()

    # The name now belongs to the job's owner, while the kernel still reports this user as the listener.
    owner = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: owner)
    with showing_run(role, stop=pytest.fail):
        assert runner_of(role) is None
