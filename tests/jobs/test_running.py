"""The runner of a job in a crontab can be found while its command runs."""

import os
import socket
import threading

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.jobs.schedulers.cron import runner_socket
from polity_cli.jobs.schedulers.cron.runner_socket import request_stop, runner_of, showing_run


def test_a_run_stays_visible_however_often_a_script_tries_to_remove_the_job():
    role = f"backup-{os.getpid()}"
    with showing_run(role, stop=pytest.fail):
        for _ in range(socket.SOMAXCONN + 10):
            wait_for(lambda: runner_of(role) == os.getpid(), 10, "the runner")
    assert runner_of(role) is None


@pytest.mark.parametrize("is_own_user", [True, False])
def test_only_its_own_user_can_stop_a_run(monkeypatch, is_own_user):
    role, stopped, asked = f"backup-{os.getpid()}", [], threading.Event()
    uid = os.geteuid() if is_own_user else os.geteuid() + 1
    monkeypatch.setattr(runner_socket, "credentials_of", lambda _: asked.set() or (1, uid))
    with showing_run(role, lambda: stopped.append(role)):
        request_stop(role)
        assert asked.wait(60)
    assert bool(stopped) == is_own_user
