"""The fake needs neither Linux nor pytest."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, os, select, signal, socket, sys, time, unittest.mock
loop = asyncio.new_event_loop()  # on Linux, it needs AF_UNIX
for name in "fcntl pwd grp syslog termios resource pytest".split():
    sys.modules[name] = None
for module, names in {
    os: "fork register_at_fork getuid geteuid uname O_CLOEXEC O_NONBLOCK O_NOFOLLOW pidfd_open",
    time: "CLOCK_BOOTTIME clock_gettime",
    signal: "SIGKILL SIGHUP SIGSTOP SIGCONT SIGUSR1 SIGQUIT SIGCHLD",
    socket: "AF_UNIX SO_PEERCRED",
    select: "poll epoll POLLIN",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
import ctypes
ctypes.CDLL = None

from polity_cli import *
from polity_cli.testing import FakeCluster

async def work():
    async with polity.hold("job", kill=True):
        cluster.grant("job", "n2")
        await asyncio.sleep(30)

with FakeCluster() as cluster, Polity.connect() as polity:
    try:
        loop.run_until_complete(work())
    except RoleLost:
        print(next(polity.watch("job")).holder, polity.status().held[0].role)
"""


@pytest.mark.slow
def test_the_fake_runs_without_linux_specific_features():
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True, timeout=60) == "n2 job\n"


@pytest.mark.slow
@pytest.mark.serf
def test_the_fixtures_work_in_another_project(tmp_path):
    (tmp_path / "conftest.py").write_text('pytest_plugins = ["polity_cli.testing.fixtures"]')
    test = "def test_{0}({0}):\n    {0}.grant('a', 'n2')\n    assert Polity().query_role('a') == 'n2'\n"
    tests = "".join(map(test.format, ("fake_cluster", "agent_cluster")))
    (tmp_path / "test_it.py").write_text(f"from polity_cli import Polity\n{tests}")
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, check=True, timeout=120)
