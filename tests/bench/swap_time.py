"""Compares the duration of a voter swap with that of the latest release, in clusters with long logs."""

import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.devcluster import DevCluster
from tests.bench.nodes import VOTERS, wait
from tests.real.cluster.autoscaling import OPTIONS, voters_of, wait_for_agents
from tests.real.cluster.commands import ask_in_new_process, ok
from tests.support.releases import LATEST, exported

_ROLES = [f"customer {number:03}" for number in range(500)]
_TERMS = 20


def measure_swap_time(report, rounds):
    """The two clusters take turns. Each swap replaces the oldest voter with a new node."""
    with ExitStack() as stack:
        source = exported(LATEST, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        released = _cluster_with_logs(stack, {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"})
        current = _cluster_with_logs(stack, {})
        released_s, current_s, copies_s = [], [], []
        for _ in range(rounds):
            released_s.append(_swap(released))
            released.running[0].leave()
            current_s.append(_swap(current))
            copies_s.append(_await_copy(current.nodes[-1]))
            current.running[0].leave()
    detail = (
        f"{median(current_s):.2f} s and {median(released_s):.2f} s; "
        f"the logs were copied {median(copies_s):.1f} s later"
    )
    name = f"a swap with {len(_ROLES)} roles, to that of {LATEST}"
    report.at_most(name, median(current_s) / median(released_s), 1.2, "x", detail)


def _cluster_with_logs(stack, env):
    cluster = stack.enter_context(DevCluster(VOTERS, **OPTIONS | {"env": OPTIONS["env"] | env}))
    wait_for_agents(cluster)
    ok(ask_in_new_process(cluster.nodes[0], "elect", "first", "--timeout", "50"))
    wait(lambda: all(map(voters_of, cluster.nodes)), "the voter list")
    for node in cluster.nodes:
        with _ledger_of(node) as ledger:
            me = ledger.me()
            for term in range(1, _TERMS + 1):
                tenure = Tenure(term, "n1" if term % 2 else None, b"claim%03d" % term)
                tenures = tuple((role, tenure) for role in _ROLES)
                ballot = Ballot(term, b"attempt1")
                handler.handle(ledger, m.AcceptMany(b"attempt1", me.polity, me.epoch, ballot, tenures))
    return cluster


def _ledger_of(node):
    return closing(Ledger.open(ledger_path(str(node.state_dir), "polity", node.name), node.name))


def _swap(cluster):
    old, staying, *_ = cluster.running
    new = cluster.add_node()
    wait_for_agents(cluster, "[0-9a-f]{8}")
    started_s = time.monotonic()
    ok(ask_in_new_process(staying, "voters", "replace", old.name, new.name))
    return time.monotonic() - started_s


def _await_copy(node):
    started_s = time.monotonic()
    with _ledger_of(node) as ledger:
        wait(lambda: len(ledger.history(_ROLES[-1], MAX_TERM, -1)) == _TERMS, "the copy of the logs")
    return time.monotonic() - started_s
