"""Several holders at once on real nodes, and the sample of a rolling reboot."""

import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli import LostElection, Polity
from polity_cli.devcluster.children import Children
from tests.project.docs.command_lines import ROOT
from tests.real.cluster.commands import bootstrapped


@pytest.mark.slow
def test_library_holds_acquire_seats(cluster):
    nodes = bootstrapped(cluster(2, voters="agent"), "--min-votes", "2")
    n1, n2 = (Polity.connect(it.rpc_addr, state_dir=str(it.state_dir), vote=False) for it in nodes.nodes)
    with n1, n2, n1.hold("pool", max=2) as first:
        with n1.hold("pool", max=2) as second:
            assert [(it.role, it.seat) for it in (first, second)] == [("pool", 1), ("pool#2", 2)]
            with pytest.raises(LostElection, match="all 2 seats of pool are taken"):
                n2.hold("pool", max=2, wait=False, take_over=False).acquire()
        with n2.hold("pool", max=2) as third:
            assert (third.role, third.term) == ("pool#2", 3)


@pytest.mark.release
@pytest.mark.parametrize("seats", [1, 3])
def test_the_sample_lets_one_of_three_voters_reboot_whatever_max_says(cluster, seats):
    nodes = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2")
    unit = (ROOT / "docs" / "samples" / "reboot-in-turn.service").read_text()
    line = re.findall(r"^ExecStart=(polity .*)", unit, re.MULTILINE)[0]
    assert "--max 1 " in line
    # Those that may not reboot would wait for long.
    brief = line.replace("--max 1 --wait", f"--max {seats} --wait-for 2") + " --timeout 2"
    path = f"{Path(sys.executable).parent}:{os.defpath}"
    codes = [
        subprocess.run(shlex.split(it), env={**node.env, "PATH": path}, timeout=60).returncode
        for node, it in zip(nodes.nodes, (line, brief, brief), strict=True)
    ]
    assert codes == [0, 3, 3]


@pytest.mark.release
@pytest.mark.timeout(300)
@pytest.mark.alone
def test_twenty_nodes_all_get_a_turn_despite_kills_and_changing_seat_counts(cluster, tmp_path):
    """Five nodes vote. A command locks a file of its seat, and the kernel unlocks it even after a kill."""
    nodes = bootstrapped(cluster(5, voters="agent"))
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
