"""Commands on the nodes of a cluster, one or many at once, and readers of their ledgers."""

import json
import sqlite3
import subprocess
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from polity_cli.core.consensus.messages import Register
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.devcluster import DevCluster, DevNode, wait_for
from polity_cli.errors import SerfTimeout
from tests.support.forked_commands import run_on

OK, NO, VACANT, NO_QUORUM, UNKNOWN, SERF, UNFIT = 0, 3, 4, 5, 6, 7, 8
LOST = 122
"""Exit code of `polity run` if it stopped the command because the node lost the role."""

LIMIT_S = 30.0

KINDS = ["agent", pytest.param("hook", marks=[pytest.mark.release, pytest.mark.alone])]
"""Both kinds of voters. Hooks start a Python for each message, and fall behind unless they get both cores."""


@dataclass(frozen=True, slots=True)
class Answer:
    """Exit code, JSON object and stderr of a command."""

    node: str
    args: tuple[str, ...]
    code: int
    data: dict[str, Any]
    stderr: str

    def __str__(self) -> str:
        return f"{self.node}: polity {' '.join(self.args)} -> {self.code} {self.data}\n{self.stderr}"


def in_json(args: Sequence[str]) -> list[str]:
    """The same arguments with `--json`."""
    # Options follow the second word of commands that have two.
    words = 2 if args[0] == "voters" and args[1:] and not args[1].startswith("-") else 1
    return [*args[:words], "--json", *args[words:]]


def ask(node: DevNode, *args: str, timeout_s: float = 90) -> Answer:
    """Runs `polity ARGS --json` on a node. The process is forked, if that makes no difference."""
    return _answer(node, args, run_on(node, *in_json(args), timeout_s=timeout_s))


def ask_in_new_process(node: DevNode, *args: str, timeout_s: float = 90) -> Answer:
    """Like `ask`, but always starts a new Python process."""
    return _answer(node, args, node.polity(*in_json(args), timeout_s=timeout_s))


def _answer(node: DevNode, args: tuple[str, ...], done: subprocess.CompletedProcess[str]) -> Answer:
    data = json.loads(done.stdout) if done.stdout else {}
    assert isinstance(data, dict)
    return Answer(node.name, args, done.returncode, data, done.stderr)


def ask_all(nodes: Sequence[DevNode], *args: str, timeout_s: float = 90) -> list[Answer]:
    """Runs the same command on all these nodes at once; returns the answers in the order of the nodes."""
    with ThreadPoolExecutor(len(nodes)) as pool:
        return list(pool.map(lambda node: ask(node, *args, timeout_s=timeout_s), nodes))


def start(node: DevNode) -> None:
    """Starts the missing processes of a node and waits until its voter answers."""

    def starts() -> int:
        log = node.voter_log
        return log.read_text(errors="replace").count("voting as") if log.exists() else 0

    before, is_new = starts(), node.settings.voters == "agent" and node.voter_pid is None
    node.start()
    if is_new:
        wait_for(lambda: starts() > before, LIMIT_S, f"the voter of {node.name} to vote")


def describe(answers: Iterable[Answer]) -> str:
    """The answers as text for a failed assertion."""
    return "\n" + "\n".join(map(str, answers))


def bootstrapped(cluster: DevCluster, *options: str) -> DevCluster:
    """Bootstraps the cluster with all its nodes, unless that has happened, and returns it.

    Without options, a quorum is at least three votes, so each of three voters sees every decision.
    """
    options = options or ("--min-votes", "3")
    answer = ask(cluster.running[0], "found", "--expect", str(len(cluster.nodes)), *options)
    assert answer.code == OK, answer
    assert answer.data["population"] == len(cluster.nodes), answer
    return cluster


def ledger_of(node: DevNode, namespace: str = "polity") -> Path:
    """The path of a node's ledger, which may not exist."""
    return Path(ledger_path(str(node.state_dir), namespace, node.name))


def ledger_files(node: DevNode) -> list[Path]:
    """The existing files of a node's ledger, SQLite's log included."""
    file = ledger_of(node)
    return [path for path in (file, Path(f"{file}-wal"), Path(f"{file}-shm")) if path.exists()]


def register_of(node: DevNode, role: str) -> Register:
    """The register that a node's voter has saved for a role."""
    ledger = Ledger.open_existing(str(ledger_of(node)), node.name)
    assert ledger is not None, f"{node.name} has no ledger"
    with closing(ledger):
        return ledger.register(role)


def dump(node: DevNode) -> dict[str, list[tuple[Any, ...]]]:
    """Every row of a node's ledger."""
    with closing(sqlite3.connect(ledger_of(node))) as db:
        tables = {name: f"SELECT * FROM {name} ORDER BY 1, 2" for name in ("self", "register", "page")}
        return {name: db.execute(sql).fetchall() for name, sql in tables.items()}


def dump_all(cluster: DevCluster) -> dict[str, dict[str, list[tuple[Any, ...]]]]:
    """Every row of every ledger, by node name."""
    return {node.name: dump(node) for node in cluster.nodes}


def age_leases(node: DevNode, seconds: int) -> None:
    """Makes the leases in a node's ledger older, as if this much time had passed."""
    with closing(sqlite3.connect(ledger_of(node), timeout=LIMIT_S)) as db, db:
        db.execute("UPDATE lease SET at_ms = at_ms - ?", (seconds * 1000,))


def date_leases_before_boot(node: DevNode) -> None:
    """Dates the leases in a node's ledger to an earlier boot, as its voter finds them after a reboot."""
    with closing(sqlite3.connect(ledger_of(node), timeout=LIMIT_S)) as db, db:
        db.execute("UPDATE lease SET boot = 'an earlier boot' WHERE boot != ''")


def wait_until_gossiped(cluster: DevCluster) -> None:
    """Waits until no Serf agent gossips earlier queries any more: they would reach nodes that start later."""

    def under_way() -> int:
        count = 0
        for node in cluster.running:
            with node.serf() as serf:
                count += int(serf.stats()["serf"]["query_queue"])
        return count

    wait_for(lambda: not under_way(), 20, "all questions to be gossiped")


def wait_until_all_know(cluster: DevCluster, role: str, term: int) -> None:
    """Waits until every voter has recorded this term, or a later one, as decided.

    Serf sometimes loses an announcement. A query repeats it for voters that missed it.
    """

    def recorded() -> bool:
        return all(register_of(node, role).confirmed.term >= term for node in cluster.running)

    for node in cluster.running * 3:
        try:
            wait_for(recorded, 1.0, f"all voters to hear of term {term} of {role}")
        except SerfTimeout:
            node.polity("who", role)
        else:
            return
    wait_for(recorded, LIMIT_S, f"all voters to hear of term {term} of {role}")


def ok(answer: Answer) -> Answer:
    assert answer.code == OK, answer
    return answer


def add_nodes(cluster: DevCluster, more: int) -> list[DevNode]:
    """Adds nodes to the cluster and waits until their voters answer. They are not enrolled."""
    new = [cluster.add_node() for _ in range(more)]
    cluster.wait_converged()
    names = {node.name for node in new}

    def answering() -> set[str]:
        rows = ask(cluster.nodes[0], "voters").data["voters"]
        return {row["node"] for row in rows if row["answers"] and not row["enrolled"]}

    wait_for(lambda: answering() >= names, 20, "the new voters to answer")
    return new
