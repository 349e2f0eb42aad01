"""Provides `DevNode`, a node of a local cluster that runs a real `serf agent` and a voter.

A node's folder has `serf.json`, `serf.snapshot`, `serf.log`, `voter.log` and `state`, polity's state
directory. With the snapshot, Serf's logical clocks do not go backwards when the agent restarts.
"""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import override

from polity_cli.devcluster.children import Children, alive, signal_group, stop_group
from polity_cli.devcluster.settings import Settings
from polity_cli.devcluster.wait import wait_for
from polity_cli.errors import SerfError, Unfit
from polity_cli.serf.client import SerfClient
from polity_cli.system.programs import python_command

SERF_HINT = (
    "install Serf, for instance with `RUNLEVEL=1 apt-get install serf`, where RUNLEVEL=1 "
    "keeps Debian from starting an agent of its own"
)


class PortTaken(Unfit):
    """Another program is using one of the Serf agent's ports."""


class DevNode:
    """A node of a `DevCluster`, which creates it.

    `children` starts the node's processes, and `peers` returns the gossip addresses to join.
    """

    def __init__(
        self,
        name: str,
        *,
        bind_addr: str,
        rpc_addr: str,
        folder: Path,
        settings: Settings,
        children: Children,
        peers: Callable[[DevNode], Sequence[str]],
    ) -> None:
        self.name = name
        self.bind_addr = bind_addr
        self.rpc_addr = rpc_addr
        self.folder = folder
        self.settings = settings
        self.state_dir = folder / "state"
        self.serf_log = folder / "serf.log"
        self.voter_log = folder / "voter.log"
        self._children = children
        self._peers = peers
        self._serf: subprocess.Popen[str] | None = None
        self._voter: subprocess.Popen[str] | None = None
        self._paused: set[int] = set()
        self._log_start = 0
        self.state_dir.mkdir(parents=True, exist_ok=True)
        config = settings.agent_config(
            name, bind_addr=bind_addr, rpc_addr=rpc_addr, snapshot=folder / "serf.snapshot"
        )
        self._config = folder / "serf.json"
        self._config.touch(mode=0o600)  # it contains the RPC token
        self._config.write_text(json.dumps(config, indent=2) + "\n")

    @override
    def __repr__(self) -> str:
        return f"<DevNode {self.name} {self.bind_addr} {'running' if self.running else 'not running'}>"

    # State

    @property
    def env(self) -> dict[str, str]:
        """The environment in which commands, hook and agent use this node."""
        return self.settings.environment(rpc_addr=self.rpc_addr, state_dir=self.state_dir)

    @property
    def running(self) -> bool:
        """Whether the Serf agent is running and not paused."""
        return self.serf_pid is not None and self.serf_pid not in self._paused

    @property
    def serf_pid(self) -> int | None:
        """The process ID of the Serf agent; None if there is no such process."""
        return self._serf.pid if self._serf is not None and alive(self._serf) else None

    @property
    def voter_pid(self) -> int | None:
        """The process ID of `polity agent`; None if there is no such process."""
        return self._voter.pid if self._voter is not None and alive(self._voter) else None

    def members(self) -> dict[str, str]:
        """Return the status of each node as this node sees it: alive, failed, leaving or left.

        Raises SerfError if the agent does not answer.
        """
        with self.serf(timeout_s=2) as serf:
            return {member.name: member.status for member in serf.members()}

    def serf(self, *, timeout_s: float = 10) -> SerfClient:
        """Return an RPC client for the agent, to use in a `with` block. `timeout_s` limits each call."""
        return SerfClient(
            self.rpc_addr,
            auth_key=self.settings.rpc_auth,
            connect_timeout_s=timeout_s,
            timeout_s=timeout_s,
        )

    # Starting

    def start(self, *, timeout_s: float = 10) -> None:
        """Start the agent and the voter unless they are running, and join the running nodes.

        Returns when the agent answers and has joined. The other nodes learn of it by gossip: see
        `wait_converged`. Raises Unfit if the agent dies (the error quotes its log), and SerfTimeout if the
        agent does not answer.
        """
        if self.serf_pid is None:
            self.spawn_serf()
            self.wait_ready(timeout_s=timeout_s)
            peers = self._peers(self)
            if peers:
                self.join(peers)
        self.start_voter()

    def spawn_serf(self) -> None:
        """Start the agent's process without waiting for it."""
        if self._serf is not None:
            self._kill(self._serf)
        self._log_start = self.serf_log.stat().st_size if self.serf_log.exists() else 0
        self._serf = self._spawn(["serf", "agent", f"-config-file={self._config}"], self.serf_log)

    def wait_ready(self, *, timeout_s: float) -> None:
        """Wait until the Serf agent responds to RPC calls. Raises the same errors as `start`."""
        wait_for(
            self._answers,
            timeout_s,
            f"the RPC of {self.name} at {self.rpc_addr} to answer",
            seen=self.log_tail,
        )

    def start_voter(self) -> None:
        """Start `polity agent`, if this node has one and it is not running."""
        if self.settings.voters in ("agent", "non-voter") and self.voter_pid is None:
            if self._voter is not None:
                self._kill(self._voter)
            self._voter = self._spawn(self.settings.agent_command, self.voter_log)

    def join(self, peers: Sequence[str], *, timeout_s: float = 15) -> None:
        """Join the agents at these gossip addresses. Raises SerfError if none answers."""
        with self.serf(timeout_s=timeout_s) as serf:
            serf.join(peers)

    # Stopping

    def kill(self) -> None:
        """Kill the agent, the voter and all processes they started with SIGKILL, and wait for them."""
        self._kill(*self._processes())

    def kill_serf(self) -> None:
        """Kill the agent and its event handlers with SIGKILL, but not `polity agent`."""
        self._kill(*filter(None, [self._serf]))

    def kill_voter(self) -> None:
        """Kill `polity agent` with SIGKILL, but not the Serf agent."""
        self._kill(*filter(None, [self._voter]))

    def terminate(self, *, timeout_s: float = 5) -> None:
        """Stop the voter, then the agent, with SIGTERM. The agent does not leave, so peers see it fail."""
        self._stop(self._voter, signal.SIGTERM, timeout_s)
        self._stop(self._serf, signal.SIGTERM, timeout_s)

    def leave(self, *, timeout_s: float = 10) -> None:
        """Stop the agent with SIGINT, as Debian's unit does. Its peers see it leave the cluster."""
        self._stop(self._voter, signal.SIGTERM, timeout_s)
        self._stop(self._serf, signal.SIGINT, timeout_s)

    def restart(self) -> None:
        """Kill the node and start it again."""
        self.kill()
        self.start()

    def pause(self) -> None:
        """Pause the agent, its event handlers and the voter with SIGSTOP, and wait until they are paused."""
        self._pause(*self._processes())

    def pause_serf(self) -> None:
        """Pause the agent and its event handlers with SIGSTOP."""
        self._pause(*filter(None, [self._serf]))

    def pause_voter(self) -> None:
        """Pause `polity agent` with SIGSTOP."""
        self._pause(*filter(None, [self._voter]))

    def resume(self) -> None:
        """Continue all paused processes."""
        for process in self._processes():
            signal_group(process, signal.SIGCONT)
        self._paused.clear()

    # Commands

    def polity(self, *args: str, timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
        """Run `polity ARGS` on this node and return its result, whatever the exit code.

        After `timeout_s` seconds, kills the command and raises subprocess.TimeoutExpired.
        """
        with self.popen(*args) as command:
            out, err = command.communicate(timeout=timeout_s)
        return subprocess.CompletedProcess(["polity", *args], command.returncode, out, err)

    @contextlib.contextmanager
    def popen(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        """Start `polity ARGS` on this node, with pipes for stdout and stderr.

        Leaving the `with` block kills the command.
        """
        argv = [*python_command(), *args]
        command = self._children.spawn(argv, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        try:
            yield command
        finally:
            self._children.end(command)

    def log_tail(self, lines: int = 15) -> str:
        """Return the last lines of the agent's log since its last start."""
        try:
            log = self.serf_log.read_bytes()[self._log_start :]
        except FileNotFoundError:
            return ""
        return "\n".join(log.decode(errors="replace").splitlines()[-lines:])

    def _answers(self) -> bool:
        if self.serf_pid is None:
            tail = self.log_tail()
            if "[signal SIGSEGV" in tail:  # Serf can crash if another node's message arrives while it starts
                self.spawn_serf()
                return False
            error = PortTaken if "address already in use" in tail else Unfit
            raise error(f"the Serf agent of {self.name} died; the end of its log:\n{tail}")
        with contextlib.suppress(SerfError):
            return bool(self.members())
        return False

    def _spawn(self, argv: Sequence[str], log: Path) -> subprocess.Popen[str]:
        with log.open("a", encoding="utf-8") as output:
            try:
                return self._children.spawn(argv, env=self.env, stdout=output, stderr=subprocess.STDOUT)
            except FileNotFoundError as error:
                hint = SERF_HINT if argv[0] == "serf" else ""
                raise Unfit(f"the program `{error}` is not in the PATH", hint=hint) from error

    def _processes(self) -> list[subprocess.Popen[str]]:
        return [process for process in (self._voter, self._serf) if process is not None]

    def _kill(self, *processes: subprocess.Popen[str]) -> None:
        self._children.end(*processes)
        self._paused.difference_update(process.pid for process in processes)

    def _pause(self, *processes: subprocess.Popen[str]) -> None:
        for process in processes:
            stop_group(process)
            self._paused.add(process.pid)

    def _stop(self, process: subprocess.Popen[str] | None, number: signal.Signals, timeout_s: float) -> None:
        if process is None or not alive(process):
            return
        # Signal only the process, not its event handlers. A paused process needs SIGCONT to react.
        os.kill(process.pid, number)
        signal_group(process, signal.SIGCONT)
        try:
            wait_for(lambda: not alive(process), timeout_s, f"process {process.pid} of {self.name} to exit")
        finally:
            self._kill(process)
