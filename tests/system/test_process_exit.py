"""A command that a signal ends leaves no child behind, even one that is just starting."""

import signal
import subprocess
import sys

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import is_running

SIGNAL_DURING_THE_START = """
import signal, subprocess, sys, threading, time
from polity_cli.system.process_exit import process_exit

def start():
    child = subprocess.Popen(["sleep", "60"], stdout=subprocess.DEVNULL, process_group=0)
    print(child.pid, flush=True)
    signal.pthread_kill(threading.main_thread().ident, signal.Signals[sys.argv[1]])
    time.sleep(0.1)
    return child

signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGTERM, process_exit.die_from)
try:
    process_exit.start_child(start)
finally:
    process_exit.exit(130)
"""


@pytest.mark.parametrize(("name", "code"), [("SIGINT", 130), ("SIGTERM", -signal.SIGTERM)])
def test_a_child_is_killed_if_the_signal_arrives_before_its_process_id_is_known(name, code):
    result = subprocess.run(
        [sys.executable, "-c", SIGNAL_DURING_THE_START, name], stdout=subprocess.PIPE, timeout=60
    )
    assert result.returncode == code
    wait_for(lambda: not is_running(int(result.stdout)), 20, "the child to end")
