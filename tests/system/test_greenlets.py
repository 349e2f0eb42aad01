"""Under gevent, polity's threads do not survive a fork, like real threads, and hang-ups are detected."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.support.needs import demand

START = """
import gevent.monkey; gevent.monkey.patch_all()
import os, select, socket, time
from polity_cli.system.greenlets import native_poll
from polity_cli.system.threads import start_thread_atomically
"""


def output(body):
    demand(None if find_spec("gevent") else "gevent is not installed")
    command = [sys.executable, "-u", "-c", START + body]
    return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True, timeout=60)


@pytest.mark.parametrize("switches", range(4))
@pytest.mark.slow
def test_a_thread_in_any_state_does_not_run_in_a_forked_child(switches):
    body = f"""
parent = os.getpid()
def work():
    while os.getpid() == parent:
        time.sleep(0.001)
    time.sleep(0.001)  # one step is allowed
    print("survived")
start_thread_atomically("work", work)
for _ in range({switches}):
    time.sleep(0)
if not os.fork():
    time.sleep(0.05)
    os._exit(0)
print(os.wait()[1])
"""
    said = output(body).split()  # `threading` complains of any thread that was just starting
    assert ("survived" in said, said[-1]) == (False, "0")


def test_native_poll_detects_that_the_peer_has_shut_down_its_socket():
    body = """
near, far = socket.socketpair()
far.shutdown(socket.SHUT_WR)
poll = native_poll()
poll.register(near, select.POLLRDHUP)
print(len(poll.poll(0)))
"""
    assert output(body) == "1\n"
