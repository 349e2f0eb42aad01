"""Wall clocks that jump by hours and years, forwards and back. Intervals do not depend on them."""

import itertools
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.commands import LOST, NO, OK, ask
from tests.real.cluster.runs import TIGHT, clock, end, last_alive, pid_in, running, start_of_successor
from tests.real.cluster.watchers import lines, watching
from tests.support.clocks import HOUR_S, YEAR_S, step, steppable

TAKEOVER_S = 4.0
ROLES = f"[roles.gone]\ncandidate = false\nrecall = true\ntakeover_delay = {TAKEOVER_S}\n"


@pytest.fixture(scope="module")
def clocks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevCluster]:
    config = tmp_path_factory.mktemp("clocks") / "polity.toml"
    config.write_text(ROLES)
    with DevCluster(3, voters="agent", env={**steppable(), "POLITY_CONFIG": str(config)}) as nodes:
        assert ask(nodes["n1"], "found", "--expect", "3", "--min-votes", "2").code == OK
        yield nodes


@pytest.fixture
def nodes(clocks: DevCluster) -> DevCluster:
    """The cluster that these tests share, healed and with correct clocks."""
    for node in clocks.nodes:
        step(node, 0.0)
    clocks.heal()
    return clocks


def test_stepping_the_clock_of_one_node_does_not_affect_another(nodes: DevCluster) -> None:
    n1, n2, _ = nodes.nodes
    step(n1, 5 * HOUR_S)
    words = "import time; from datetime import datetime; print(time.time(), datetime.now().timestamp())"
    for node, off_s in ((n1, 5 * HOUR_S), (n2, 0.0)):
        argv = [sys.executable, "-P", "-c", words]
        answer = subprocess.run(argv, env=node.env, capture_output=True, text=True, timeout=60, check=True)
        for reported in answer.stdout.split():
            assert abs(float(reported) - time.time() - off_s) < 60


@pytest.mark.slow
def test_elections_and_recalls_work_with_wrong_clocks(nodes: DevCluster) -> None:
    """A ballot's round begins at the time of day. Voters refuse too low a round and name a higher one."""
    steps = [5 * HOUR_S, -5 * HOUR_S, 200 * YEAR_S, -60 * YEAR_S, 0.0, -HOUR_S]
    term = 0
    for turn, off_s in enumerate(steps):
        step(nodes.nodes[turn % 2], off_s)
        for verb in ("elect", "recall"):
            answer = ask(nodes.nodes[(turn + term) % 3], verb, "role")
            term += 1
            assert (answer.code, answer.data["term"]) == (OK, term), answer
    reported = {ask(node, "who", "role").data["term"] for node in nodes.nodes}
    assert reported == {term}


@pytest.mark.slow
def test_polity_run_keeps_its_deadlines_when_clocks_jump(nodes: DevCluster, tmp_path: Path) -> None:
    n1, n2, _ = nodes.nodes
    started = tmp_path / "started"
    with running(n1, "job", *TIGHT, "--", *clock(started)) as run:
        pid_in(started)
        for off_s in (5 * HOUR_S, -5 * HOUR_S):
            step(n1, off_s)
            with pytest.raises(subprocess.TimeoutExpired):
                run.wait(2.5)
        n1.kill()  # its agents: the run lives on, and reaches no voter
        step(n1, -10 * HOUR_S)
        assert start_of_successor(n2, "job", tmp_path / "next") > last_alive(started)
        code, _, err = end(run)
    assert (code, "no quorum has confirmed it for 3 s" in err) == (LOST, True), err


@pytest.mark.slow
def test_no_slot_runs_twice_when_clocks_jump(nodes: DevCluster, tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    line = ("slots", "--slot", "0 * * * *", "--", "/bin/sh", "-c", f"echo $POLITY_SLOT >>{runs}")
    n1, n2, n3 = nodes.nodes
    codes = []
    for node, off_s in ((n2, 0.0), (n1, 3 * HOUR_S), (n2, 0.0), (n3, -3 * HOUR_S), (n1, -2 * HOUR_S)):
        for each in nodes.nodes:  # the voters would refuse the slot of a single clock
            step(each, off_s)
        with running(node, *line) as run:
            codes.append(end(run)[0])
    # Even if an hour begins during the test, a clock that was ahead has already used its slot.
    assert codes == [OK, OK, NO, NO, NO]
    slots = lines(runs)
    assert len(set(slots)) == len(slots) == 2
    assert "slots cannot run until after" in n3.polity("status").stdout
    for each in nodes.nodes:
        step(each, 4 * HOUR_S)
    with running(n2, *line) as run:
        assert end(run)[0] == OK, "a slot after all used ones runs"
    assert lines(runs) == sorted(set(lines(runs)))


@pytest.mark.slow
def test_a_watcher_retries_when_clocks_jump(nodes: DevCluster, tmp_path: Path) -> None:
    n1, n2, _ = nodes.nodes
    go, reported, log = tmp_path / "go", tmp_path / "reported", tmp_path / "log"
    command = f"test -e {go} && echo $POLITY_TERM >>{reported}"
    words = ("watch", "watched", "--every", "0.5", "--state", str(tmp_path / "state"), "--exec", command)
    with watching(n1, log, *words):
        for term, (verb, off_s) in enumerate((("elect", 5 * HOUR_S), ("recall", -5 * HOUR_S)), 1):
            go.unlink(missing_ok=True)
            before = log.read_text() if log.exists() else ""
            assert ask(n2, verb, "watched").code == OK
            wait_for(lambda b=before: "not delivered yet" in log.read_text()[len(b) :], 30, "a failure")
            step(n1, off_s)
            go.touch()
            wait_for(lambda t=term: lines(reported)[-1:] == [str(t)], 15, f"term {term} to be delivered")
    assert lines(reported) == ["1", "2"]


@pytest.mark.slow
def test_failover_waits_for_its_delay_when_clocks_jump(nodes: DevCluster) -> None:
    n1, n2, n3 = nodes.nodes
    assert ask(n1, "elect", "gone").code == OK
    not_missed_s = time.monotonic()
    n1.kill()
    seen = f"gone: n1 holds it (term 1) and is failed in Serf; it will lose the role in {TAKEOVER_S:g} s"
    done = "gone: recalled from n1"

    def is_logged(text: str) -> bool:
        return any(text in node.voter_log.read_text() for node in (n2, n3))

    def is_missed() -> bool:
        nonlocal not_missed_s
        now_s = time.monotonic()
        if is_logged(seen):
            return True
        not_missed_s = now_s
        return False

    wait_for(is_missed, 60, "n1 to be missed")
    offs_s = itertools.cycle((6 * HOUR_S, -6 * HOUR_S))

    def recalled_while_clocks_jump() -> bool:
        off_s = next(offs_s)
        for node in (n2, n3):
            step(node, off_s)
        return is_logged(done)

    wait_for(recalled_while_clocks_jump, TAKEOVER_S + 30, "the role to be recalled")
    assert time.monotonic() - not_missed_s > TAKEOVER_S - 0.6
