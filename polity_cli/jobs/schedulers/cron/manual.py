"""Starts a job from a crontab in a session of its own, with cron's environment, for `polity job run`."""

import json
import os
import select
import signal
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from polity_cli.errors import Unfit
from polity_cli.jobs.schedulers.cron.cron_entries import environment_of
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.scheduler import Show
from polity_cli.system.programs import own_program
from polity_cli.system.shell import shell_word
from polity_cli.system.stop import Stop

_POLL_S = 0.1
"""How often to check for Ctrl-C. A person does not notice this delay."""


def start(role: str, show: Show, stop: Stop, cancels: Callable[[], bool]) -> dict[str, Any] | None:
    """Implement `Scheduler.start_manually`."""
    file = JobFile.of(role)
    environ = environment_of(file)
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder, "report")
        try:
            process = subprocess.Popen(
                [*own_program(), "job", "from-cron", file.name, f"--report={report}"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd=environ["HOME"],
                env=environ,
                umask=0o022,
                start_new_session=True,
            )
            _stream_until_exit(process, show, stop)
            if not stop.is_set():
                return dict(json.loads(report.read_bytes()))
        except (OSError, ValueError) as error:
            raise Unfit(
                f"cannot get the result of {role}: {error}",
                hint=f"run `polity slots {shell_word(role)}` to see whether the job ran",
            ) from None
        if cancels():
            process.send_signal(signal.SIGTERM)
            _stream_until_exit(process, show, Stop())
        return None


def _stream_until_exit(process: subprocess.Popen[bytes], show: Show, stop: Stop) -> None:
    assert process.stdout is not None
    while not stop.is_set():
        if select.select([process.stdout], [], [], _POLL_S)[0]:
            data = os.read(process.stdout.fileno(), 1 << 16)
            if not data:
                process.wait()
                return
            show(data)
