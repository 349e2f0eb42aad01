"""`polity demo`: a guided tour on a cluster of real Serf agents.

Each command that the tour shows really runs, on the node named before the `$`, and its real output follows.
The tour fails with exit code 1 if a command exits with an unexpected code.
"""

import os
import shlex
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from time import monotonic
from typing import Any, TextIO
from urllib.parse import urlsplit

import click

from polity_cli.cli.interruption import Interrupted
from polity_cli.cli.options import Command
from polity_cli.cli.terminal import say
from polity_cli.config.http import HttpSettings
from polity_cli.config.settings import Settings, load
from polity_cli.devcluster import DevCluster, DevNode
from polity_cli.errors import BadInput
from polity_cli.http.service import HttpService
from polity_cli.http.status import Status
from polity_cli.voter.schema import ledger_path

_SMALLEST = 4
_LARGEST = 50


@click.command(
    cls=Command,
    short_help="Take a guided tour on real Serf agents.",
    exits=(1, 2, 8, 130),
    example="polity demo -n 5",
)
@click.option("-n", "size", type=int, default=5, show_default=True, metavar="N", help="Number of nodes.")
@click.option("--keep", is_flag=True, help="Leave the cluster up after the tour, until Ctrl-C.")
def demo(size: int, keep: bool) -> int:
    """Take a guided tour on a cluster of real Serf agents on this machine.

    Needs the program `serf`, but neither root nor a running agent. A page in the browser shows what happens.
    Stops every process that it has started. Exits with 1 if a command of the tour has an unexpected result.
    """

    def terminate(_: int, __: object) -> None:
        raise Interrupted  # an exception, so that the cluster is stopped on the way out

    signal.signal(signal.SIGTERM, terminate)
    try:
        return run(size, keep=keep)
    except Interrupted:
        say("polity: interrupted")
        return 128 + signal.SIGTERM
    except BrokenPipeError:  # the reader of stdout has read enough
        return 0


class UnexpectedExit(Exception):
    """A command of the tour exited with an unexpected code."""


def run(size: int = 5, *, keep: bool = False, out: TextIO = sys.stdout) -> int:
    """Give the tour with `size` nodes and return the exit code. Raises BadInput, and Unfit without Serf."""
    if not _SMALLEST <= size <= _LARGEST:
        raise BadInput(
            f"the tour takes {_SMALLEST} to {_LARGEST} nodes, not {size}",
            hint="with fewer than 4 voters none may fail, and the tour kills one",
        )

    tour = Tour(out)
    tour.say(f"Starting {size} real Serf agents on loopback addresses, each with a voter. No root needed.")
    started = monotonic()
    with DevCluster(size) as cluster:
        tour.say(f"They run and have found each other after {monotonic() - started:.1f} s.")
        first = cluster.nodes[0]
        settings = load(environ=first.env)
        with _serve_http(settings, first.name) as address:
            tour.say(f"A page shows all that follows: {address}")
            try:
                tour.give(cluster)
            except UnexpectedExit as error:
                tour.say(f"This should not have happened: {error}")
                return 1
            tour.chapter(
                "Look", "`polity agent` has this page too, if its configuration has an address for HTTP."
            )
            tour.say(f"\n  {address}\n     {_summary(settings)}")
            if keep:
                tour.wait(cluster, address)
            else:
                tour.say("     To look at it yourself: polity demo --keep\n")
    tour.say("All agents are stopped and their directory is removed. Next: set up a real cluster (README).")
    return 0


@contextmanager
def _serve_http(settings: Settings, node: str) -> Iterator[str]:
    """Serve HTTP as a node's agent does, and yield the URL."""
    http = HttpSettings(settings.rpc_addr.rpartition(":")[0])
    service = HttpService(settings._replace(http=http))
    service.start_answering(node, ledger_path(settings.state_dir, settings.namespace, node))
    thread = threading.Thread(target=service.run, daemon=True)
    thread.start()
    try:
        yield f"http://{http.host}:{http.port}/"
    finally:
        service.stop()
        thread.join(1)


def _summary(settings: Settings) -> str:
    """Summarize the status page in one line."""
    status: dict[str, Any] = Status(settings).read().data
    if status["outcome"] != "told":
        return str(status["error"])
    voters = [voter for voter in status["electorate"]["voters"] if voter["enrolled"]]
    answering = sum(voter["answers"] for voter in voters)
    roles = ", ".join(f"{row['role']}: {row['holder'] or 'vacant'}" for row in status["roles"])
    return f"{answering} of {len(voters)} voters answer, {status['electorate']['may_fail']} may fail. {roles}"


class Tour:
    """Explains each step, runs it, and shows its output."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._bold, self._colour, self._plain = (
            ("\x1b[1m", "\x1b[36m", "\x1b[0m") if out.isatty() else ("", "", "")
        )
        self._chapters = 0

    def give(self, cluster: DevCluster) -> None:
        """Give the whole tour, on a running cluster that has no polity yet."""
        first, second, third, *others = cluster.nodes
        last = others[-1]

        self.chapter("Found the polity", "All voters must answer once; from then on a quorum is enough.")
        self.show(first, "found", expect=0)

        self.chapter(
            "Elect",
            f"{first.name} stands for a role. The role is vacant, so the voters vote for {first.name}.",
        )
        self.show(first, "elect backup", expect=0)
        self.say("That is all a script needs:   polity elect backup && run-backup")

        self.chapter(
            "Lose", "Other nodes get exit code 3 and the holder's name. The holder may ask again at any time."
        )
        self.show(second, "elect backup", expect=3)
        self.show(first, "elect backup", expect=0)

        self.chapter("Ask", "Any node can ask who holds a role. A quorum of the voters decides the answer.")
        self.show(third, "who backup", expect=0)

        self.chapter("Recall", "A role is held until it is recalled. The term grows: it is a fencing token.")
        self.show(third, "recall backup", expect=0)
        self.show(third, "who backup", expect=4)
        self.show(second, "elect backup", expect=0)

        self.chapter(
            "Run a command on one node",
            "`polity run` wins a role, runs a command and gives the role back. Each slot is used once.",
        )
        for node, code in ((first, 0), (third, 3)):
            self.show(node, "run report --slot-id 2026-W51 -- echo reporting", expect=code)

        self.chapter("Kill a node", f"{last.name} dies at once (kill -9). The other nodes decide as before.")
        last.kill()
        self.show(first, "who backup", expect=0)
        self.show(first, "elect nightly-report", expect=0)

        self.chapter("Kill all nodes", "All agents die and start again. The votes are on their disks.")
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.spawn_serf()
        cluster.heal()
        self.show(third, "who backup", expect=0)
        self.show(third, "roles", expect=0)

        self.chapter(
            "A minority decides nothing", "With too few voters alive the answer is 'no quorum', not a guess."
        )
        for node in cluster.nodes[len(cluster.nodes) // 2 :]:
            node.kill()
        self.show(first, "recall backup --timeout 4", expect=5)
        cluster.heal()
        self.say("Their agents are back, and so is the quorum:")
        self.show(first, "who backup", expect=0)
        self.show(first, "voters", expect=0)

    def wait(self, cluster: DevCluster, address: str) -> None:
        """Leave the cluster to the user until Ctrl-C."""
        node, other = cluster.nodes[:2]
        names = ("SERF_RPC_ADDR", "POLITY_STATE_DIR", "POLITY_CONFIG")
        settings = " ".join(f"{name}={shlex.quote(node.env[name])}" for name in names)
        page = urlsplit(address)
        self.say(
            f"\nThe cluster stays until Ctrl-C. In another terminal, act as {node.name} with:\n\n"
            f"  export PATH={shlex.quote(os.path.dirname(sys.executable))}:$PATH\n"
            f"  export {settings}\n"
            f"  polity elect mine\n"
            f"  curl -i {address}role/mine    # 200 OK after 3 s, as a load balancer sees it\n\n"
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
        """Run a command on a node and print its output. Raises UnexpectedExit for an unexpected code."""
        self.say(f"\n  {node.name} {self._colour}$ polity {command}{self._plain}")
        started = monotonic()
        done = node.polity(*shlex.split(command))
        took_ms = (monotonic() - started) * 1000
        for line in (done.stdout + done.stderr).splitlines():
            self.say(f"     {line}")
        self.say(f"     (exit code {done.returncode}, {took_ms:.0f} ms)")
        if done.returncode != expect:
            raise UnexpectedExit(f"`polity {command}` on {node.name} exited with {done.returncode}")
