"""The kernel kills the command when its watchdog is killed."""

import os
import select
import socket
import sys
from pathlib import Path

from polity_cli.system.processes import is_running
from tests.roles.run.process.watchdogs import TIMEOUT_S, WITHOUT_TERMINAL, Start, wait_until_gone, written
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY


@WITHOUT_TERMINAL
def test_when_the_watchdog_is_killed_the_command_dies_with_its_group(start: Start, tmp_path: Path) -> None:
    # The command closes all inherited descriptors, and ignores all signals that can be ignored.
    program = (
        "import os, signal; os.closerange(3, 1024); "
        "[signal.signal(n, signal.SIG_IGN) for n in (signal.SIGTERM, signal.SIGHUP, signal.SIGIO)]; "
        "child = os.fork() or os.execlp('sleep', 'sleep', '60'); "
        f"open({str(tmp_path / 'child')!r}, 'w').write(f'{{child}}\\n'); os.wait()"
    )
    runner = start(sys.executable, "-c", program)
    pid = runner.go()
    child = int(written(tmp_path / "child"))
    _have_the_kernel_look_for_lost_sockets()
    assert is_running(child)
    runner.watchdog.kill()
    wait_until_gone(pid)
    wait_until_gone(child)


def test_the_first_process_dies_even_if_it_has_changed_its_user(start: Start, tmp_path: Path) -> None:
    demand("only root changes its user" if os.geteuid() else None)
    runner = start(*AS_NOBODY, "sh", "-c", f"echo up >{tmp_path}/up; exec sleep 60")
    pid = runner.go()
    written(tmp_path / "up")
    runner.watchdog.kill()
    wait_until_gone(pid)


def test_without_sockets_the_command_itself_dies_with_the_watchdog(start: Start) -> None:
    """systemd's `RestrictAddressFamilies=` can forbid them. Then its process group is not killed."""
    program = (
        "import errno, runpy, socket, sys\n"
        "def refuse(): raise OSError(errno.EAFNOSUPPORT, 'there are none')\n"
        "socket.socketpair = refuse\n"
        "del sys.argv[:3]\n"
        "runpy.run_module('tests.roles.run.process.watchdog_process', run_name='__main__')"
    )
    runner = start("/bin/sleep", "60", user=(sys.executable, "-c", program))
    pid = runner.go()
    runner.watchdog.kill()
    wait_until_gone(pid)


def _have_the_kernel_look_for_lost_sockets() -> None:
    """Make the kernel collect unreachable sockets, as it might collect the one that guards the command.

    This loses a socket that only a message to itself holds, together with one end of a pipe. When the kernel
    has collected both, the pipe is closed.
    """
    reading, writing = os.pipe()
    one, other = socket.socketpair()
    with one, other:
        socket.send_fds(one, [b"."], [other.fileno(), writing])
    os.close(writing)
    ready, _, _ = select.select([reading], [], [], TIMEOUT_S)
    os.close(reading)
    assert ready, "the kernel has not collected it"
