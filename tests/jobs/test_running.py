"""The runner of a job in a crontab can be found while its command runs."""

import os
import socket

from polity_cli.devcluster import wait_for
from polity_cli.jobs.schedulers.cron.runner_socket import runner_of, showing_run


def test_a_run_stays_visible_however_often_a_script_tries_to_remove_the_job():
    role = f"backup-{os.getpid()}"
    with showing_run(role):
        for _ in range(socket.SOMAXCONN + 10):
            wait_for(lambda: runner_of(role) == os.getpid(), 10, "the runner")
    assert runner_of(role) is None
