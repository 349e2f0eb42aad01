"""Several holders at once on real nodes, and the sample of a rolling reboot."""

import os
import shlex
import signal
import sys
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli import LostElection, Polity
from polity_cli.devcluster.children import Children
from tests.cluster.commands import ask, founded
from tests.cluster.waiters import waiting
from tests.docs.command_lines import ROOT


def script_of(unit):
    """The commands of a sample unit, as a shell would chain them."""
    lines = (ROOT / "docs" / "samples" / unit).read_text().splitlines()
    return " && ".join(line.removeprefix("ExecStart=") for line in lines if line.startswith("ExecStart="))


def test_blocks_take_seats(cluster):
    nodes = founded(cluster(2, voters="agent"), "--min-votes", "2")
    n1, n2 = (Polity.connect(it.rpc_addr, state_dir=str(it.state_dir), vote=False) for it in nodes.nodes)
    with n1, n2, n1.hold("pool", max=2) as first:
        with n1.hold("pool", max=2) as second:
            assert [(it.role, it.seat) for it in (first, second)] == [("pool", 1), ("pool#2", 2)]
            with pytest.raises(LostElection, match="all 2 seats of pool are taken"):
                n2.hold("pool", max=2, wait=False, take_over=False).acquire()
        with n2.hold("pool", max=2) as third:
            assert (third.role, third.term) == ("pool#2", 3)


def test_a_rolling_reboot_halts_at_nodes_that_stay_sick(cluster, tmp_path):
    nodes = founded(cluster(5, voters="agent"), "--min-votes", "3")
    for name, line in (("systemctl", f'touch "{tmp_path}/$NODE.$1"'), ("check-health", 'test "$IS_WELL"')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)

    def start(node, unit, **more):
        path = f"{tmp_path}:{Path(sys.executable).parent}:{os.defpath}"
        env = {**node.env, "PATH": path, "NODE": node.name, **more}
        return children.spawn(["sh", "-c", script_of(unit)], env=env, stdout=None, stderr=None)

    def rebooted():
        return sorted(path.stem for path in tmp_path.glob("*.reboot"))

    def boot(name, is_well):
        return start(nodes[name], "reboot-done.service", IS_WELL="yes" * is_well).wait(60)

    with closing(Children()) as children:
        for count, node in enumerate(nodes.nodes, 1):
            start(node, "reboot-in-turn.service")
            nodes.wait_for(
                lambda n=count, it=node: len(rebooted() + waiting(it, "reboot")) >= n, 60, "its run"
            )
        nodes["n2"].kill()
        nodes["n2"].restart()
        assert [boot(name, is_well=False) for name in ("n1", "n2", "n3")] == [1, 1, 1]
        shown = ask(nodes["n5"], "who", "reboot", "--max", "3").data
        assert [seat["holder"] for seat in shown["seats"]] == rebooted() == ["n1", "n2", "n3"]
        assert shown["waiting"] == ["n4", "n5"]
        assert boot("n3", is_well=True) == 0
        nodes.wait_for(lambda: "n4" in rebooted(), 60, "the next reboot")
        assert boot("n3", is_well=True) == 3
        assert "n5" not in rebooted()
        assert boot("n4", is_well=True) == 0
        nodes.wait_for(lambda: "n5" in rebooted(), 60, "the last reboot")


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.alone
def test_twenty_nodes_get_through_under_kills_while_the_seats_change(cluster, tmp_path):
    """Five nodes vote. A command locks a file of its seat, and the kernel unlocks it even after a kill."""
    nodes = founded(cluster(5, voters="agent"))
    for _ in range(15):
        nodes.add_node(voters="none")
    nodes.wait_converged()
    log = tmp_path / "log"
    log.touch()
    work = f"echo + $POLITY_NODE $POLITY_SEAT >>{log}; sleep 2; echo - $POLITY_NODE $POLITY_SEAT >>{log}"
    script = f"exec flock -n -E 99 {tmp_path}/seat$POLITY_SEAT sh -c {shlex.quote(work)}"
    seats = dict(zip((node.name for node in nodes.nodes), [3] * 9 + [4] * 6 + [2] * 5, strict=True))

    def lines():
        return [line.split() for line in log.read_text().splitlines()]

    def start(name):
        words = ["run", "roll", "--max", str(seats[name]), "--wait", "--lease", "10", "sh", "-c", script]
        argv = [sys.executable, "-m", "polity_cli", *words]
        runs[name] = children.spawn(argv, env=nodes[name].env, stdout=None, stderr=None)

    runs = {}
    with closing(Children()) as children:
        for limit in (3, 4, 2):
            for name in (name for name in seats if seats[name] == limit):
                start(name)
            seen = len(lines())
            victim = nodes.wait_for(lambda n=seen: [it for it in lines()[n:] if it[0] == "+"], 90, "a start")[
                -1
            ][1]
            runs[victim].send_signal(signal.SIGKILL)
            start(victim)
            nodes.wait_for(lambda n=seen: len(lines()) >= n + 7, 90, "more commands")
        assert [run.wait(120) for run in runs.values()] == [0] * 20
    assert {node for sign, node, _ in lines() if sign == "-"} == set(seats)
    assert all(int(seat) <= seats[node] for _, node, seat in lines())
    # A killed command has no last line, so count a seat only from a start to the end of the same command.
    spans, began = [], {}
    for at, (sign, _, seat) in enumerate(lines()):
        if sign == "+":
            began[seat] = at
        else:
            spans.append(range(began[seat], at))
    assert 3 <= max(sum(span.start in other for other in spans) for span in spans) <= 4
