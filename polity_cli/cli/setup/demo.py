"""Implements `polity demo`, a guided tour of a local cluster of real Serf agents.

The tour runs each command that it shows, on the node named in the prompt, and prints the real output. It
exits with status 1 if a command has an unexpected result.
"""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from queue import Empty, Queue
from typing import IO, TextIO
from urllib.parse import urlsplit

import click

from polity_cli.cli.common.interruption import Interrupted
from polity_cli.cli.common.options import Command
from polity_cli.cli.common.terminal import say
from polity_cli.core.config.http import DEFAULT_PORT
from polity_cli.devcluster import DevCluster, DevNode
from polity_cli.errors import BadInput
from polity_cli.roles.run.slots.cron import cron_zone, current_datetime
from polity_cli.system import processes
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.programs import script_folder
from polity_cli.system.signals import handle_stop_signals
from polity_cli.system.threads import start_thread

_MIN_NODES = 3
_MAX_NODES = 50
_WAIT_LIMIT_S = 60
"""How long the tour waits for the agents to start, or for a line of output from a service."""
_SERVICE = "run web --service --lease 3 -- sh -c 'echo serving in term $POLITY_TERM; exec sleep 1d'"


@click.command(
    cls=Command,
    short_help="Take a guided tour of a temporary local cluster.",
    exits=(1, 2, 8, 130),
    example="polity demo -n 3",
)
@click.option("-n", "size", type=int, default=5, show_default=True, metavar="N", help="Number of nodes.")
@click.option("--keep", is_flag=True, help="Leave the cluster up after the tour, until Ctrl-C.")
def demo(size: int, keep: bool) -> int:
    """Take a guided tour of a temporary cluster of real Serf agents on this machine.

    The tour shows a leader election, a scheduled job, a service and a failover, which you can also follow in
    a browser. It requires the `serf` program, but not root, and stops all of its processes at the end. It
    exits with status 1 if a step has an unexpected result.
    """

    def terminate(_: int, __: object) -> None:
        raise Interrupted  # an exception, so that the cluster is stopped on the way out

    handle_stop_signals(terminate, [signal.SIGTERM])
    try:
        return run(size, keep=keep)
    except Interrupted:
        say("polity: interrupted")
        return 128 + signal.SIGTERM
    except BrokenPipeError:  # the reader has closed stdout
        return 0


class UnexpectedResult(Exception):
    """A command of the tour did not do what the tour has announced."""


def run(size: int = 5, *, keep: bool = False, out: TextIO = sys.stdout) -> int:
    """Give the tour with `size` nodes and return the exit code. Raises BadInput, and Unfit without Serf."""
    if not _MIN_NODES <= size <= _MAX_NODES:
        raise BadInput(
            f"the tour needs {_MIN_NODES} to {_MAX_NODES} nodes, not {size}",
            hint="the tour kills a node, and a cluster needs at least 3 voters to survive that"
            if size < _MIN_NODES
            else "",
        )

    tour = Tour(out)
    tour.say(f"Starting {size} nodes on loopback addresses, each with a real Serf agent and `polity agent`.")
    with DevCluster(size, voters="agent") as cluster:
        address = _serve_page(cluster.nodes[0])
        try:
            tour.bootstrap(cluster)
            tour.say(f"You can follow along on the status page: {address}")
            tour.give(cluster)
        except UnexpectedResult as error:
            tour.say(f"Unexpected result: {error}")
            return 1
        if keep:
            tour.wait(cluster, address)
        else:
            tour.say("\nTo try commands yourself and explore the status page: polity demo --keep")
    tour.say("All nodes are stopped and their files are removed. Next, on real machines: polity init --help")
    return 0


def _serve_page(node: DevNode) -> str:
    """Restart the node's agent with HTTP, and return the URL of its page."""
    listen = f"{node.rpc_addr.rpartition(':')[0]}:{DEFAULT_PORT}"
    config = node.folder / "polity.toml"
    config.write_text(f'[http]\nlisten = "{listen}"\n')
    node.settings = replace(node.settings, env={"POLITY_CONFIG": str(config)})
    node.kill_voter()
    node.start_voter()
    return f"http://{listen}/"


class BackgroundRun:
    """A `polity run` in the background."""

    def __init__(self, node: DevNode, process: subprocess.Popen[str]) -> None:
        self.node = node
        self.lines: Queue[str] = Queue()
        """The lines of stdout and stderr, as they arrive."""
        self._pid = process.pid
        self._readers = [start_thread("demo", self._read, pipe) for pipe in (process.stdout, process.stderr)]

    def _read(self, pipe: IO[str]) -> None:
        for line in pipe:
            self.lines.put(line.rstrip("\n"))

    def kill(self) -> None:
        """Kill the run, its watchdog and its command, so that none of them releases the role."""
        family = list(processes.family(self._pid))
        # Stop all first, or the watchdog could react to the death of the run.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            processes.signal_all(family, number)
        for reader in self._readers:
            reader.join(1)


class Tour:
    """Explains each step, runs it, and shows its output."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._bold, self._colour, self._plain = (
            ("\x1b[1m", "\x1b[36m", "\x1b[0m") if out.isatty() else ("", "", "")
        )
        self._chapters = 0

    def bootstrap(self, cluster: DevCluster) -> None:
        """Make all nodes voters."""
        command = f"found --expect {cluster.size} --wait --timeout {_WAIT_LIMIT_S}"
        done = cluster.nodes[0].polity(*command.split(), timeout_s=2 * _WAIT_LIMIT_S)
        if done.returncode:
            raise UnexpectedResult(f"the cluster could not be bootstrapped:\n{done.stderr}")
        self.say(
            f"All {cluster.size} nodes vote. Each decision needs a quorum: {cluster.size // 2 + 1} of them."
        )

    def give(self, cluster: DevCluster) -> None:
        """Run the whole tour on a bootstrapped cluster."""
        first, second, third, *_ = cluster.nodes
        last = cluster.nodes[-1]

        self.chapter(
            "Leader election",
            "Two nodes ask for the role `primary`, and exactly one wins. Scripts can check the exit code.",
        )
        self.show(first, "elect primary", expect=0)
        self.show(second, "elect primary", expect=3)
        self.show(third, "who primary", expect=0)

        self.chapter(
            "A job that runs once",
            "Every node has the same crontab entry, but only the first node to ask runs the job.",
        )
        # This schedule is next due in a day, so all three nodes request the same slot.
        slot = f"--slot '0 {current_datetime(cron_zone()).hour} * * *'"
        for node, code in ((first, 0), (second, 3), (third, 3)):
            self.show(node, f"run backup {slot} -- echo backing up", expect=code)

        self.chapter(
            "A service with a standby",
            "Two nodes run the same command. One acquires the role `web` and runs the service; the other "
            "waits.",
        )
        with self.start(last, _SERVICE) as holder:
            self.follow(holder, until="serving in term")
            with self.start(first, _SERVICE) as standby:
                self.follow(standby, until="standing by")
                self.show(second, "who web", expect=0)
                self._show_failover(holder, standby)
                self.show(second, "who web", expect=0)
                self._show_no_quorum(cluster, standby)
        self.say(f"\n{first.name} is still the leader from the first step:")
        self.show(second, "roles", expect=0)

    def _show_failover(self, holder: BackgroundRun, standby: BackgroundRun) -> None:
        dead = holder.node.name
        successor = standby.node.name
        self.chapter(
            "Failover",
            f"{dead} crashes: all its processes are killed. {successor} takes over when the lease of {dead} "
            "expires.\n",
        )
        killed_s = monotonic()
        holder.kill()
        holder.node.kill()
        self.follow(standby, until="serving in term")
        self.say(f"\nThe service was back on {successor} {monotonic() - killed_s:.1f} s after {dead} died.")

    def _show_no_quorum(self, cluster: DevCluster, holder: BackgroundRun) -> None:
        left = cluster.size // 2
        name = holder.node.name
        self.chapter(
            "No quorum",
            f"More nodes crash, leaving {left} of {cluster.size}. {name} cannot tell this from a network "
            f"partition.\nTo prevent split brain, {name} stops its service before another node could start "
            "it.\n",
        )
        for node in cluster.nodes[left:]:
            node.kill()
        self.follow(holder, until="has lost web")
        self.show(holder.node, "who web --timeout 2", expect=5)
        self.say("\nThe crashed nodes restart and read their votes from disk. The quorum is back:")
        cluster.heal(timeout_s=_WAIT_LIMIT_S)
        self.show(cluster.nodes[1], "run web --service --lease 3 -- echo serving again", expect=0)

    def wait(self, cluster: DevCluster, address: str) -> None:
        """Leave the cluster to the user until Ctrl-C."""
        node, other = cluster.nodes[:2]
        names = ("SERF_RPC_ADDR", "POLITY_STATE_DIR")
        settings = " ".join(f"{name}={shlex.quote(node.env[name])}" for name in names)
        page = urlsplit(address)
        self.say(
            f"\nThe cluster stays until Ctrl-C. In another terminal, act as {node.name} with:\n\n"
            f"  export PATH={shlex.quote(script_folder())}:$PATH\n"
            f"  export {settings} POLITY_CONFIG={os.devnull}\n"
            f"  polity run mine -- echo hello\n"
            f"  curl -i {address}role/primary    # 200 OK from the holder, for a load balancer\n\n"
            f"To act as {other.name}, use {other.name} and {other.rpc_addr} in the second line.\n"
            f"To see the page from another machine: ssh -L {page.port}:{page.netloc} THIS-MACHINE, then "
            f"http://localhost:{page.port}/"
        )
        with suppress(KeyboardInterrupt):
            signal.pause()
        self.say("")

    def say(self, text: str) -> None:
        print(text, file=self._out, flush=True)

    def chapter(self, title: str, text: str) -> None:
        self._chapters += 1
        self.say(f"\n{self._bold}{self._chapters}. {title}{self._plain}\n{text}")

    def show(self, node: DevNode, command: str, *, expect: int) -> None:
        """Run a command on a node and print its output. Raises UnexpectedResult for another exit code."""
        self._prompt(node, command)
        started = monotonic()
        done = node.polity(*shlex.split(command))
        took_ms = (monotonic() - started) * 1000
        for line in (done.stdout + done.stderr).splitlines():
            self.say(f"     {line}")
        self.say(f"     (exit code {done.returncode}, {took_ms:.0f} ms)")
        if done.returncode != expect:
            raise UnexpectedResult(f"`polity {command}` on {node.name} exited with {done.returncode}")

    @contextmanager
    def start(self, node: DevNode, command: str) -> Iterator[BackgroundRun]:
        """Run a command on a node in the background, until the end of the `with` block."""
        self._prompt(node, f"{command} &")
        with node.popen(*shlex.split(command)) as process:
            service = BackgroundRun(node, process)
            try:
                yield service
            finally:
                service.kill()

    def follow(self, service: BackgroundRun, *, until: str) -> None:
        """Print the service's output up to the line that contains `until`. Raises UnexpectedResult."""
        deadline = Deadline(_WAIT_LIMIT_S)
        line = ""
        while until not in line:
            try:
                line = service.lines.get(timeout=deadline.left_s())
            except Empty:
                raise UnexpectedResult(
                    f"the service on {service.node.name} did not print {until!r}"
                ) from None
            self.say(f"  {service.node.name} | {line}")

    def _prompt(self, node: DevNode, command: str) -> None:
        self.say(f"\n  {node.name} {self._colour}$ polity {command}{self._plain}")
