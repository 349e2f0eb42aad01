"""Runs commands of `polity` in forked processes, at a fifth of the processor time of new ones.

Starting Python and importing modules costs more than most commands do, and the tests run hundreds of commands
while voters need the processor too. A server process imports the modules once and forks for each command. The
child has its own session, environment, arguments, output and exit code, and is killed with all processes that
it started. It starts at the point where a new process has finished its imports.

`run_on` forks any command. `ForkingNode.polity` and `tests.support.commands.polity` fork only those that
`is_plain` accepts. `DevNode.popen` always starts a new process. So must commands whose environment changes
the start of Python itself; see `can_fork`.

The server and its children exit with the process that started it.
"""

import contextlib
import gc
import json
import os
import selectors
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Mapping, Sequence
from pathlib import Path
from time import monotonic
from typing import NoReturn

from polity_cli.cli.group import COMMANDS, cli
from polity_cli.cli.main import main
from polity_cli.cli.start import only_reads
from polity_cli.devcluster import DevNode
from polity_cli.system.processes import pidfd_open

ROOT = Path(__file__).parents[2]
_REQUEST_BYTES = 1 << 18
_INTERPRETER_VARIABLES = ("PYTHON", "LC_", "LANG", "LD_", "TZ")
_SUPERVISORS = ("agent", "demo", "guard", "job", "run", "service", "watch")
_SERVERS_ENVIRONMENT = dict(os.environ)
"""A copy, because the server outlives the test that starts it, which may have changed some variables."""


class ForkServer:
    """Runs commands in children of one server process. Methods may be called from any thread.

    `source` is the folder with the package `polity_cli`.
    """

    def __init__(self, source: Path = ROOT) -> None:
        self._lock = threading.Lock()
        self._ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "tests.support.forked_commands", str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                # Pipes, like those of the commands: Python chooses its buffering by the type of a stream.
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
                # `python -m` looks in the current folder first. A release has no package `tests` there.
                cwd=source,
                env={**_SERVERS_ENVIRONMENT, "PYTHONPATH": str(ROOT)},
            )

    @property
    def pid(self) -> int:
        return self._process.pid

    def close(self) -> None:
        """Stops the server and all commands. May be called twice."""
        self._ours.close()
        self._process.communicate()

    def run(
        self, args: Sequence[str], env: Mapping[str, str], *, timeout_s: float
    ) -> subprocess.CompletedProcess[str]:
        """Runs `polity ARGS`. After `timeout_s` it kills the command and raises TimeoutExpired."""
        words = ["polity", *args]
        control, its_control = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        out, its_out = os.pipe()
        err, its_err = os.pipe()
        request = json.dumps({"argv": words, "env": dict(env), "cwd": os.getcwd()}).encode()
        try:
            with its_control, self._lock:
                socket.send_fds(self._ours, [request], [its_control.fileno(), its_out, its_err])
        finally:
            os.close(its_out)
            os.close(its_err)
        with control, open(out, "rb", buffering=0) as stdout, open(err, "rb", buffering=0) as stderr:
            control.settimeout(timeout_s)
            pid = int(control.recv(64))
            output: dict[object, bytes] = {stdout: b"", stderr: b""}
            deadline = monotonic() + timeout_s
            with selectors.DefaultSelector() as open_ends:
                for end in output:
                    open_ends.register(end, selectors.EVENT_READ)
                while open_ends.get_map():
                    for key, _ in open_ends.select(max(0.0, deadline - monotonic())):
                        piece = os.read(key.fd, 65536)
                        output[key.fileobj] += piece
                        if not piece:
                            open_ends.unregister(key.fileobj)
                    if open_ends.get_map() and monotonic() >= deadline:
                        self._kill(pid, control)
                        raise subprocess.TimeoutExpired(words, timeout_s, output[stdout], output[stderr])
            code = int(control.recv(64))
        texts = (output[stream].decode(errors="surrogateescape") for stream in (stdout, stderr))
        return subprocess.CompletedProcess(words, code, *texts)

    @staticmethod
    def _kill(pid: int, control: socket.socket) -> None:
        # Its process id is not reused until the server has reported its exit.
        control.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            control.recv(64)
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)


_server: ForkServer | None = None
_lock = threading.Lock()


def fork_server() -> ForkServer:
    """The fork server of this process, started at the first call."""
    global _server
    with _lock:
        if _server is None:
            _server = ForkServer()
        return _server


def can_fork(env: Mapping[str, str]) -> bool:
    """Whether Python itself would start in the same way with this environment as the server did."""

    def seen(by: Mapping[str, str]) -> dict[str, str]:
        return {name: value for name, value in by.items() if name.startswith(_INTERPRETER_VARIABLES)}

    return seen(env) == seen(_SERVERS_ENVIRONMENT)


def is_plain(args: Sequence[str]) -> bool:
    """Whether a command imports its modules at the start, as the server does, and supervises no process."""
    return not only_reads(list(args)) and args[0] not in _SUPERVISORS


class ForkingNode(DevNode):
    """A node whose plain commands are forked."""

    def polity(self, *args: str, timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
        if is_plain(args):
            return run_on(self, *args, timeout_s=timeout_s)
        return super().polity(*args, timeout_s=timeout_s)


def run_on(node: DevNode, *args: str, timeout_s: float = 90) -> subprocess.CompletedProcess[str]:
    """Runs `polity ARGS` on a node. The process is forked, if that makes no difference."""
    if type(node) in (DevNode, ForkingNode) and can_fork(node.env):
        return fork_server().run(args, node.env, timeout_s=timeout_s)
    return DevNode.polity(node, *args, timeout_s=timeout_s)


# The server process.


def _serve(requests: socket.socket) -> None:
    for name in COMMANDS:
        cli.get_command(None, name)  # imports the command
    gc.collect()
    gc.freeze()
    children: dict[int, tuple[int, socket.socket]] = {}
    with selectors.DefaultSelector() as selector:
        selector.register(requests, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                if key.fileobj is not requests:
                    pid, control = children.pop(key.fd)
                    selector.unregister(key.fd)
                    os.close(key.fd)
                    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
                    with control, contextlib.suppress(OSError):
                        control.send(str(code).encode())
                    continue
                data, fds, _, _ = socket.recv_fds(requests, _REQUEST_BYTES, 3)
                if not data:
                    for pid, _ in children.values():
                        with contextlib.suppress(ProcessLookupError):
                            os.killpg(pid, signal.SIGKILL)
                    return
                pid = os.fork()
                if pid == 0:
                    _become(json.loads(data), *fds)
                for fd in fds[1:]:
                    os.close(fd)
                control = socket.socket(fileno=fds[0])
                with contextlib.suppress(OSError):
                    control.send(str(pid).encode())
                watched = pidfd_open(pid)
                children[watched] = pid, control
                selector.register(watched, selectors.EVENT_READ)


def _become(request: dict[str, object], control: int, out: int, err: int) -> NoReturn:
    """Runs the command in a forked child."""
    try:
        os.setsid()
        os.dup2(out, 1)
        os.dup2(err, 2)
        os.closerange(3, 4096)
        gc.unfreeze()
        argv, env = request["argv"], request["env"]
        assert isinstance(argv, list)
        assert isinstance(env, dict)
        os.environ.clear()
        os.environ.update(env)
        os.chdir(str(request["cwd"]))
        sys.argv = ["__main__.py", *argv[1:]]  # as with `python -m polity_cli`
        main()
    except BaseException:  # noqa: BLE001 - the last frame, as the interpreter has it
        traceback.print_exc()
        sys.stderr.flush()
    os._exit(1)


if __name__ == "__main__":
    with socket.socket(fileno=int(sys.argv[1])) as _requests:
        _serve(_requests)
