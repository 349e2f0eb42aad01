"""The process that stands between the shell and the runner.

`tests/real/cluster/test_runbooks.py` adds shells.
"""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import children, is_running
from tests.support.needs import demand

START = "import os, signal; from polity_cli.system.proxy import fork_runner; fork_runner()\n"
PRINTS_ORDERS = """
import select
from polity_cli.roles.run.process.terminal import SharedTerminal
terminal = SharedTerminal()
print(os.getpid())
while select.select([terminal.signals.fd], [], []):
    for order, number in terminal.new_signals():
        print(order, signal.Signals(number).name)
"""


@contextmanager
def proxied(program, *prefix):
    argv = ["env", "--default-signal", *prefix, sys.executable, "-uc", START + program]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True) as proxy:
        try:
            yield proxy
        finally:
            proxy.kill()


@pytest.mark.parametrize(
    ("program", "code"),
    [("os._exit(130)", 130), ("raise KeyboardInterrupt", -2), ("signal.raise_signal(9)", -9)],
)
def test_the_proxy_ends_as_the_runner_does(program, code):
    with proxied(program) as proxy:
        assert proxy.wait(60) == code


def test_the_runner_inherits_ignored_and_blocked_signals():
    program = "print(signal.getsignal(signal.SIGCHLD).name, *signal.pthread_sigmask(0, [])); os._exit(7)"
    with proxied(program, "--ignore-signal=CHLD", "--block-signal=HUP") as proxy:
        assert (proxy.stdout.readline(), proxy.wait(60)) == ("SIG_IGN 1\n", 7)


def test_the_runner_dies_with_the_proxy():
    with proxied("print(os.getpid()); signal.alarm(60); signal.pause()") as proxy:
        runner = int(proxy.stdout.readline())
    wait_for(lambda: not is_running(runner), 20, "the runner to die")


@pytest.mark.parametrize(
    ("first", "second", "repeats"), [("runner", "proxy", 0), ("proxy", "runner", 0), ("proxy", "proxy", 1)]
)
def test_a_signal_to_both_processes_counts_once(first, second, repeats):
    with proxied(PRINTS_ORDERS) as proxy:
        pids = {"proxy": proxy.pid, "runner": int(proxy.stdout.readline())}
        os.kill(pids[first], signal.SIGUSR1)
        assert proxy.stdout.readline() == "signal SIGUSR1\n"
        os.kill(pids[second], signal.SIGUSR1)
        proxy.terminate()
        assert list(iter(proxy.stdout.readline, "signal SIGTERM\n")) == ["signal SIGUSR1\n"] * repeats


def test_as_the_first_process_of_a_container_the_proxy_reaps_orphans():
    demand("only root creates a PID namespace" if os.geteuid() else None)
    program = "os.system('sleep 0.1 &'); print(); signal.pause()"
    with proxied(program, "unshare", "--pid", "--kill-child") as unshare:
        unshare.stdout.readline()
        (proxy,) = children(unshare.pid)
        wait_for(lambda: len(list(children(proxy))) == 1, 20, "the orphan to disappear")
        os.kill(proxy, signal.SIGTERM)
        assert unshare.wait(60) == 128 + signal.SIGTERM
