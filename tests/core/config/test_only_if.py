"""`only_if` also works in a program that takes the exit statuses of its children away."""

import subprocess
import sys

import pytest

PROGRAM = """
import contextlib, os, signal, sys, threading, time
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.only_if import check_eligible
from polity_cli.errors import NotFit
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

def reap(*_):
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass

def reap_forever():
    while True:
        try:
            os.wait()
        except ChildProcessError:
            time.sleep(0.0005)

def check(script):
    try:
        check_eligible(FailoverPolicy("web", only_if=("sh", "-c", script), only_if_timeout=60), "n1", Stop())
    except NotFit as error:
        return error.why
    return "eligible"

REAPER
for script in ["sleep 0.02", "sleep 0.02; echo 0 >&2; exit 4", "exit 4", "kill -9 0"]:
    print(*{check(script), run_in_thread("check", lambda: check(script)).result()})
"""
REAPERS = {
    "none": "",
    "ignored": "signal.signal(signal.SIGCHLD, signal.SIG_IGN)",
    "handler": "signal.signal(signal.SIGCHLD, reap)",
    "thread": "threading.Thread(target=reap_forever, daemon=True).start()",
}


@pytest.mark.parametrize("reaper", REAPERS.values(), ids=REAPERS)
def test_the_commands_own_exit_status_decides_in_any_thread(reaper):
    program = PROGRAM.replace("REAPER", reaper)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.stdout.splitlines() == [
        "eligible",
        "only_if exited with status 4: 0",
        "only_if exited with status 4",
        "only_if exited with status -9",
    ], done.stderr
