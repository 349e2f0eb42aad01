"""Real commands take turns through the gate on a node that votes by hook."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from polity_cli import Polity
from polity_cli.core.config.paths import file_of
from polity_cli.core.operations.gate import _Gate
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import LIMIT_S, OK, ask, bootstrapped, register_of

pytestmark = pytest.mark.slow


@pytest.fixture
def node(shared_cluster):
    return bootstrapped(shared_cluster(1, voters="hook"), "--min-votes", "1").nodes[0]


@contextmanager
def waiting(node, *args):
    """A command that waits behind the test, and the gate that the test is in."""
    with closing(_Gate(file_of(str(node.state_dir), "polity", node.name, "gate"))) as gate:
        assert gate.enter()
        with node.popen(*args) as command:
            wait_for(lambda: gate.heartbeat() or gate.has_others(), LIMIT_S, "the command to line up")
            yield command, gate


def test_an_election_waits_for_its_turn(node):
    with waiting(node, "elect", "queued") as (command, gate):
        assert register_of(node, "queued").tenure.term == 0
        gate.close()
        assert command.wait(LIMIT_S) == OK


@pytest.mark.parametrize("args", [("elect", "stopped"), ("run", "stopped", "--", "echo", "ran")])
def test_a_signal_ends_the_wait_and_nothing_is_won(node, args):
    with waiting(node, *args) as (command, gate):
        command.send_signal(signal.SIGTERM)
        wait_for(lambda: gate.heartbeat() or command.poll() is not None, LIMIT_S, "the command to end")
        out, err = command.communicate()
    assert (command.returncode, out) == (128 + signal.SIGTERM, ""), err
    assert register_of(node, "stopped").tenure.term == 0


def test_doctor_ignores_the_gate_files(node):
    assert node.polity("run", "examined", "--", "true").returncode == OK
    assert {".gate", ".holders"} <= {path.suffix for path in node.state_dir.iterdir()}
    answer = ask(node, "doctor")
    assert answer.code == OK, answer


def test_threads_of_one_process_all_get_their_roles(node):
    all_hold = threading.Barrier(4, timeout=LIMIT_S)

    def work(number):
        with polity.hold(f"thread{number}") as held:
            all_hold.wait()
            return held.valid

    with (
        Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False) as polity,
        ThreadPoolExecutor(all_hold.parties) as pool,
    ):
        assert all(pool.map(work, range(all_hold.parties)))
