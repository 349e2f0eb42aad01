#!/usr/bin/env python3
"""Implements `polity-entrypoint`, the first process of a container.

It uses only the standard library, because it also runs as the script `docs/samples/polity-entrypoint`, with a
Python for which polity may not be installed.
"""

from __future__ import annotations

import json
import math
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from time import monotonic, sleep, time
from typing import Any, NoReturn

JsonObject = dict[str, Any]

USAGE = """Usage: polity-entrypoint [COMMAND [ARGUMENT...]]

Start Serf, `polity agent --vote` and COMMAND in a container.

On SIGTERM, SIGINT or SIGQUIT, the node starts to leave the cluster, and the command gets the same signal.
Serf and the agent stop last, so that the command can release its locks. The container also stops if one of
the three exits.

  SERF_CONFIG_DIR  Serf's configuration, with at least an encrypt_key (default: /etc/serf)
  SERF_JOIN        DNS names or addresses of all containers, ready or not, separated by spaces
  SERF_RPC_AUTH    Serf's rpc_auth, if it has one. POLITY_RPC_AUTH_FILE may name a file with it instead
  POLITY_EXPECT    bootstrap once this many nodes are up; over half of those that start together (default: 3)
  POLITY_ZONE      this node's availability zone (optional)
  LEAVE_TIMEOUT    seconds for moving the vote and services; at most the stop timeout minus 3 (default: 7)
"""

CONFIG_DIR = os.environ.get("SERF_CONFIG_DIR") or "/etc/serf"
JOIN = os.environ.get("SERF_JOIN", "").split()
EXPECT = os.environ.get("POLITY_EXPECT") or "3"
LEAVE_TIMEOUT = os.environ.get("LEAVE_TIMEOUT") or "7"
# A virtual environment need not be on PATH. As a sample script, this file has no `polity` next to it.
POLITY = shutil.which("polity", path=os.path.dirname(os.path.realpath(sys.argv[0]))) or "polity"
AGENT = [POLITY, "agent", "--vote", "--expect", EXPECT]

STOP_SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGQUIT}
SIGNALS = STOP_SIGNALS | {signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH, signal.SIGCHLD}
SI_KERNEL = 128  # the origin of a terminal's signals
MAX_TAG_BYTES = 512  # Serf's limit, in an encoding that is shorter than JSON

ROUND_S = 1
STABLE_ROUNDS = 10  # behind a load balancer, each is another chance to reach an old node
JOINS_PER_ROUND = 3  # one join reveals all members that the other node knows
START_WAIT_S = 30  # for Serf to answer, and again for a stable membership
ANNOUNCE_WAIT_S = 1  # a Serf that hangs must not use up the command's time
QUICK_EXIT_S = 1  # most commands exit by then, and one `polity leave` is enough
SHORTEST_LEAVE_S = 3  # `polity leave` first gives the other nodes time to notice
LEAVE_OVERRUN_S = 10  # killing a `polity leave` that is merely slow would interrupt the jobs
DAEMON_STOP_S = 1.5  # enough for Serf to announce that it leaves, and still within Docker's 10 seconds


class StartError(Exception):
    """A mistake in the container's configuration."""

    def __init__(self, text: str, status: int = 2) -> None:
        super().__init__(text)
        self.status = status


def log(text: str) -> None:
    print(f"polity-entrypoint: {text}", file=sys.stderr, flush=True)


def reset_signals() -> None:
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])


def spawn(*words: str, **options: Any) -> subprocess.Popen[bytes]:
    """Start a process, by default out of reach of the container's input and of Ctrl-C."""
    options = {"stdin": subprocess.DEVNULL, "start_new_session": True, **options}
    return subprocess.Popen(words, preexec_fn=reset_signals, **options)


def is_running(process: subprocess.Popen[bytes] | None) -> bool:
    return process is not None and process.poll() is None


def parse(output: str | bytes) -> JsonObject:
    """Return a command's JSON object, which is empty if the command printed something else."""
    try:
        result: JsonObject = json.loads(output)
    except ValueError:
        return {}
    return result


def ask_serf(*words: str, timeout_s: float | None = 5) -> str:
    """Return the output of a Serf command, or its error message."""
    process = spawn("serf", *words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    try:
        return process.communicate(timeout=timeout_s)[0].decode(errors="replace").strip()
    except subprocess.TimeoutExpired:
        process.kill()
        return f"`serf {words[0]}` timed out"


def own_tags(timeout_s: float = 5) -> dict[str, str]:
    return parse(ask_serf("info", "-format=json", timeout_s=timeout_s)).get("tags") or {}


def auto_tag_in(tags: dict[str, str]) -> str | None:
    """Return the name of the tag that shows a --vote node's cluster. It starts with polity's namespace."""
    return next((f"{name}-auto" for name in tags if tags[name] == "voter" and f"{name}-auto" in tags), None)


def live_members() -> list[JsonObject]:
    return parse(ask_serf("members", "-status=alive", "-format=json")).get("members") or []


def has_cluster(member: JsonObject) -> bool:
    """A leaving node counts, because it may have only seconds left to hand its vote to this one."""
    name = auto_tag_in(member["tags"])
    return name is not None and member["tags"][name] != "new"


def split_port(address: str, default: int = 7946) -> tuple[str, int]:
    if match := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]+)", address):
        return match[1].strip("[]"), int(match[2])
    return address.strip("[]"), default


def resolve(name: str, default_port: int) -> set[str]:
    host, port = split_port(name.rpartition("/")[2], default_port)  # Serf also accepts NODE/ADDRESS
    try:
        ips = {str(entry[4][0]) for entry in socket.getaddrinfo(host, port)}
    except (OSError, UnicodeError):
        return set()
    return {f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}" for ip in ips}


def accepts_connections(address: str) -> bool:
    with suppress(OSError), socket.create_connection(split_port(address), ROUND_S):
        return True
    return False


class Joiner(threading.Thread):
    """Joins the group until its membership is stable.

    One join, as with Serf's retry_join, may reach only this node or other new ones. Those would then
    bootstrap a second cluster.
    """

    def __init__(self, node: str) -> None:
        super().__init__(daemon=True)
        self.agent_may_start = threading.Event()
        self.stopping = threading.Event()
        self._node = node

    def run(self) -> None:
        names: set[str] = set()
        stable_rounds = 0
        while not self.stopping.is_set():
            next_round_s = monotonic() + ROUND_S
            has_contact = self._join(live_members())
            members = live_members()
            previous, names = names, {member["name"] for member in members}
            stable_rounds = stable_rounds + 1 if has_contact and names == previous else 0
            is_stable = stable_rounds >= STABLE_ROUNDS
            sees_cluster = any(map(has_cluster, members))
            if is_stable or sees_cluster:
                self.agent_may_start.set()
            if is_stable and len(members) >= (2 if sees_cluster else int(EXPECT)):
                return
            sleep(max(0, next_round_s - monotonic()))

    def _join(self, members: list[JsonObject]) -> bool:
        """Join addresses that are not members yet. Returns False if nothing of the group is reachable."""
        me = next((member for member in members if member["name"] == self._node), None)
        if me is None:
            return False
        listed = {address for name in JOIN for address in resolve(name, me["port"])}
        strangers = listed - {member["addr"] for member in members}
        # Serf joins one address at a time, and would spend 10 seconds on each dead one.
        with ThreadPoolExecutor(max_workers=100) as pool:
            probes = {address: pool.submit(accepts_connections, address) for address in strangers}
        reachable = [address for address, probe in probes.items() if probe.result()]
        if reachable:
            random.shuffle(reachable)
            # Serf logs any failure. After a timeout here, the next joins would only queue up inside it.
            ask_serf("join", *reachable[:JOINS_PER_ROUND], timeout_s=None)
        return bool(reachable) or len(members) > 1 or me["addr"] in listed


class ContainerProcesses:
    """Starts and stops the processes. Signals stay blocked, and are handled whenever it waits."""

    def __init__(self) -> None:
        self.serf = spawn("serf", "agent", "-config-dir", CONFIG_DIR)
        self.joiner: Joiner | None = None
        self.agent: subprocess.Popen[bytes] | None = None
        self.app: subprocess.Popen[bytes] | None = None
        self.stop_signal: int | None = None
        self.has_voter_tag = False

    def wait_until(self, condition: Callable[[], object], limit_s: float = math.inf) -> bool:
        deadline_s = monotonic() + limit_s
        while not condition():
            if monotonic() >= deadline_s:
                return False
            sleep(0.1)
            while received := signal.sigtimedwait(SIGNALS, 0):
                self._handle(received)
        return True

    def _handle(self, received: signal.struct_siginfo) -> None:
        number = received.si_signo
        is_from_terminal = received.si_code == SI_KERNEL and number != signal.SIGHUP
        if number == signal.SIGCHLD:
            self._reap()
        elif is_from_terminal and self._shares_group_with_app():
            pass  # The command has received it too, and decides what Ctrl-C means.
        elif number in STOP_SIGNALS and self.stop_signal is None:
            self.stop_signal = number
        elif self.app is not None:
            self.app.send_signal(number)

    def _shares_group_with_app(self) -> bool:
        return self.app is not None and is_running(self.app) and os.getpgid(self.app.pid) == os.getpgrp()

    def _reap(self) -> None:
        """Collect all exited children, as process 1 must. Only the command's exit status is kept."""
        with suppress(ChildProcessError):
            while child := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                if self.app is not None and self.app.returncode is None and child.si_pid == self.app.pid:
                    self.app.wait()
                else:
                    os.waitpid(child.si_pid, 0)

    def must_stop(self) -> bool:
        started = filter(None, (self.serf, self.agent, self.app))
        return self.stop_signal is not None or not all(map(is_running, started))

    def run(self, command: list[str]) -> None:
        """Start everything, and return when the container must stop. Raises StartError."""
        node = self._wait_for_serf()
        if node is not None and JOIN:
            self._join_group(node)
        if self.must_stop():
            return
        self.agent = spawn(*AGENT)
        self.wait_until(lambda: self.must_stop() or "voter" in own_tags().values())
        self.has_voter_tag = not self.must_stop() or "voter" in own_tags().values()
        if command and not self.must_stop():
            self._start_app(command)
        while not self.must_stop():
            self._handle(signal.sigwaitinfo(SIGNALS))

    def _wait_for_serf(self) -> str | None:
        """Return the node's name, or None if the container must stop."""
        deadline_s = monotonic() + START_WAIT_S
        while not self.wait_until(self.must_stop, 0.1):
            output = ask_serf("info", "-format=json")
            if info := parse(output):
                return str(info["agent"]["name"])
            if "authentication" in output.lower():
                raise StartError(
                    f"Serf's RPC token is missing or wrong; set SERF_RPC_AUTH to the rpc_auth in {CONFIG_DIR}"
                )
            if monotonic() >= deadline_s:
                raise StartError(f"Serf does not answer ({output}); if it has an rpc_addr, set SERF_RPC_ADDR")
        return None

    def _join_group(self, node: str) -> None:
        """Return when the agent may start. From then on, any election can bootstrap a cluster."""
        self.joiner = joiner = Joiner(node)
        joiner.start()

        def is_over() -> bool:
            return joiner.agent_may_start.is_set() or self.must_stop()

        # This reports the cluster in the node's own ledger, even if no voter answers.
        words = POLITY, "voters", "--json", "--timeout", "2"
        with spawn(*words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as voters:
            self.wait_until(lambda: is_over() or not is_running(voters), START_WAIT_S)
            voters.kill()
            assert voters.stdout is not None
            if is_over() or parse(voters.stdout.read()).get("polity"):
                return
        log(f"looking for an existing cluster at {' '.join(JOIN)}")
        if not self.wait_until(is_over, START_WAIT_S):
            log("found no stable group, and starting anyway; check that SERF_JOIN lists all containers")

    def _start_app(self, command: list[str]) -> None:
        # Unlike os.environ, this has neither Python's LC_CTYPE nor the token from a file.
        variables = Path("/proc/self/environ").read_bytes().split(b"\0")
        env = dict(variable.split(b"=", 1) for variable in variables if b"=" in variable)
        # `env` also runs a script that lacks a #! line. A terminal works only within its own session.
        self.app = spawn("env", *command, env=env, stdin=None, start_new_session=not os.isatty(0))

    def stop(self) -> None:
        if self.joiner is not None:
            self.joiner.stopping.set()
        if self.has_voter_tag and not self._leave_and_signal_app():
            log("the leave is incomplete; stopping anyway")
        self.wait_until(lambda: not is_running(self.app))
        daemons = list(filter(None, (self.serf, self.agent)))
        if self.agent is not None:
            self.agent.terminate()
        self.serf.send_signal(signal.SIGINT)  # after SIGTERM, the other nodes would report a failure
        self.wait_until(lambda: not any(map(is_running, daemons)), DAEMON_STOP_S)
        for daemon in daemons:
            daemon.kill()

    def _leave_and_signal_app(self) -> bool:
        """Return whether the node has left.

        --drain comes only after the command has exited. It would take a service's role away, and polity
        would then kill the command in the middle of its clean-up.
        """
        deadline_s = monotonic() + int(LEAVE_TIMEOUT)
        if self.app is not None and is_running(self.app):
            self._announce_leave()
            self.app.send_signal(self.stop_signal or signal.SIGTERM)
        if not self.wait_until(lambda: not is_running(self.app), QUICK_EXIT_S):
            deadline_s = max(deadline_s, monotonic() + SHORTEST_LEAVE_S)
            # This refuses at once if the node runs a service, a job or a lock.
            result = self._leave(deadline_s - monotonic(), stderr=subprocess.DEVNULL)
            if result.get("outcome") == "left":
                return True
            if monotonic() >= deadline_s:
                log(result.get("error", "`polity leave` did not finish"))
                return False
            log("the leave continues when the command has exited")
            self.wait_until(lambda: not is_running(self.app))
        result = self._leave(deadline_s - monotonic(), "--drain")
        while result.get("waits_for_jobs"):
            result = self._leave(int(LEAVE_TIMEOUT), "--drain")
        return result.get("outcome") == "left"

    def _announce_leave(self) -> None:
        """Take the first step of `polity leave`: the node gets no new work, and the agents move its vote."""
        tags = own_tags(ANNOUNCE_WAIT_S)
        if name := auto_tag_in(tags):
            changes = {name: "leaving", re.sub("auto$", "leave", name): f"{time():.0f}"}
            if len(json.dumps({**tags, **changes})) > MAX_TAG_BYTES:
                changes = {name: "leaving"}
            options = [f"-set={tag}={value}" for tag, value in changes.items()]
            spawn("serf", "tags", *options, stdout=subprocess.DEVNULL)
            self.wait_until(lambda: "leaving" in own_tags(ANNOUNCE_WAIT_S).values(), ANNOUNCE_WAIT_S)

    def _leave(self, timeout_s: float, *options: str, stderr: int | None = None) -> JsonObject:
        timeout_s = max(timeout_s, SHORTEST_LEAVE_S)
        words = POLITY, "leave", "--json", "--timeout", f"{timeout_s:.1f}", *options
        with spawn(*words, stdout=subprocess.PIPE, stderr=stderr) as leave:
            self.wait_until(lambda: not is_running(leave), timeout_s + LEAVE_OVERRUN_S)
            leave.kill()
            assert leave.stdout is not None
            return parse(leave.stdout.read())


def check_settings(command: list[str]) -> None:
    """Raise StartError for the mistakes that show before anything has started."""
    for program in ("serf", POLITY, *command[:1]):
        if shutil.which(program) is None:
            raise StartError(f"{program} is not installed in this image, or is not executable", 127)
    if not any(path.is_file() for path in Path(CONFIG_DIR).glob("*.json")):
        raise StartError(
            f"{CONFIG_DIR} has no Serf configuration; mount a .json file with an encrypt_key there"
        )
    for name, value in ("LEAVE_TIMEOUT", LEAVE_TIMEOUT), ("POLITY_EXPECT", EXPECT):
        if not re.fullmatch("[1-9][0-9]*", value):
            raise StartError(f"{name} must be a whole number without a unit, not {value}")
    if spawn(*AGENT, "--check").wait() != 0:
        raise StartError("polity agent rejects its settings")


def run_container(command: list[str]) -> int:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    if command[:1] == ["polity"]:
        command = [POLITY, *command[1:]]
    check_settings(command)
    token_file = os.environ.get("POLITY_RPC_AUTH_FILE")
    if token_file and not os.environ.get("SERF_RPC_AUTH"):  # Serf's commands read only the variable
        token = Path(os.path.expandvars(token_file)).expanduser().read_text()
        os.environ["SERF_RPC_AUTH"] = token.strip().strip("\"'")

    container = ContainerProcesses()
    try:
        container.run(command)
        stop_signal = container.stop_signal
        if stop_signal is None and not (is_running(container.serf) and is_running(container.agent)):
            log("Serf or polity has exited")
            return 1
    finally:
        container.stop()
    status = container.app.returncode if container.app is not None else 0
    if status < 0:
        status = 128 - status
    was_stopped_as_asked = stop_signal is not None and status == 128 + stop_signal
    return 0 if was_stopped_as_asked else status


def main() -> NoReturn:
    if sys.argv[1:2] in (["--help"], ["-h"]):
        print(USAGE, end="")
        sys.exit()
    try:
        exit_status = run_container(sys.argv[1:])
    except StartError as error:
        log(str(error))
        exit_status = error.status
    os._exit(exit_status)  # a normal exit would wait for the joiner's connection attempts


if __name__ == "__main__":
    main()
