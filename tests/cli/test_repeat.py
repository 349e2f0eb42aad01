"""`--watch` of `polity voters` and `polity roles`."""

import json
import signal
import subprocess
import sys
import time
from itertools import pairwise

import pytest

from tests.real.cluster.commands import (
    add_nodes,
    ask,
    bootstrapped,
    ok,
)
from tests.support.clusters import ClusterFactory


@pytest.mark.slow
def test_voters_watch_prints_each_voter_set_once(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    n1 = nodes.nodes[0]
    command = [sys.executable, "-m", "polity_cli", "voters", "--watch", "--json"]
    with subprocess.Popen(command, env=n1.env, stdout=subprocess.PIPE, text=True) as watcher:
        assert watcher.stdout is not None
        first = json.loads(watcher.stdout.readline())
        assert (first["epoch"], first["population"]) == (1, 3)
        add_nodes(nodes, 1)
        ok(ask(n1, "voters", "sync"))
        shown = [first]
        while shown[-1]["epoch"] != 3:
            shown.append(json.loads(watcher.stdout.readline()))
        assert shown[-1]["population"] == 4
        time.sleep(3)  # several polls without a change
        watcher.send_signal(signal.SIGTERM)
        shown += map(json.loads, watcher.stdout)
        assert watcher.wait(10) == 143
    for answer in shown:
        answer.pop("seconds", None)
    assert [later for earlier, later in pairwise(shown) if earlier == later] == []


@pytest.mark.slow
def test_roles_watch_prints_each_change_once(cluster: ClusterFactory) -> None:
    n1, n2, _ = bootstrapped(cluster(3, voters="agent")).nodes
    command = [sys.executable, "-m", "polity_cli", "roles", "--watch", "--json"]
    with subprocess.Popen(command, env=n1.env, stdout=subprocess.PIPE, text=True) as watcher:
        assert watcher.stdout is not None
        assert json.loads(watcher.stdout.readline())["roles"] == []
        for what in ("elect", "recall", "elect"):
            ok(ask(n2, what, "leader"))
            (row,) = json.loads(watcher.stdout.readline())["roles"]
            assert (row["role"], row["holder"]) == ("leader", "n2" if what == "elect" else None)
        assert row["term"] == 3
        watcher.send_signal(signal.SIGTERM)
        assert watcher.wait(10) == 143


@pytest.mark.slow
def test_watching_ends_when_the_reader_has_gone_or_the_disk_is_full(cluster: ClusterFactory) -> None:
    node = bootstrapped(cluster(3, voters="agent")).nodes[0]
    for name in ("roles", "voters", "status"):
        command = ["timeout", "15", sys.executable, "-m", "polity_cli", name, "--watch"]
        with subprocess.Popen(command, env=node.env, stdout=subprocess.PIPE) as watcher:
            assert watcher.stdout.readline()
            watcher.stdout.close()
            assert watcher.wait() == 0, name
        with subprocess.Popen(command, env=node.env, stdout=subprocess.PIPE) as watcher:
            watcher.stdout.close()  # before the first answer
            assert watcher.wait() == 0, name
        with open("/dev/full", "w") as full:
            assert subprocess.run(command, env=node.env, stdout=full, check=False).returncode == 1, name
