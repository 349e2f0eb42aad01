"""The gate, a local lock that makes the commands of one node take turns."""

import errno
import os
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace

import pytest

from polity_cli.core.config.paths import file_of
from polity_cli.core.operations import gate
from polity_cli.core.operations.gate import Caller, _Gate, admitted
from tests.proofs.simulator.source import replace_source


class Node:
    """The gates of a node, on a clock that only sleep moves. After each sleep the `others` act."""

    def __init__(self, folder, stack):
        self.folder, self._stack = str(folder), stack
        self.now_s = 0.0
        self.others = []

    def sleep(self, seconds):
        self.now_s += seconds
        assert self.now_s < 200, "the command waits for ever"
        for act in self.others:
            act()

    def file_of(self, kind):
        return file_of(self.folder, "polity", "n1", kind)

    def gate(self, kind):
        return self._stack.enter_context(closing(_Gate(self.file_of(kind))))

    def inside(self, kind):
        other = self.gate(kind)
        assert other.enter()
        other.heartbeat()
        return other

    def keep_busy(self, kind, stay_s, until_s=1000, *, is_candidate=False):
        """One command follows the other without a gap, and each stays for `stay_s`."""
        other, came_s = self.inside(kind), self.now_s

        def act():
            nonlocal other, came_s
            if self.now_s >= until_s:
                other.close()
                return
            if self.now_s >= came_s + stay_s:
                other.close()
                other, came_s = self.inside(kind), self.now_s
            other.heartbeat(is_candidate=is_candidate)

        self.others.append(act)

    @contextmanager
    def admitted(self, caller, is_stopped=lambda: False, has_agent=False, **options):
        rng = SimpleNamespace(jitter=lambda: 0.0)
        stop = SimpleNamespace(is_set=is_stopped, wait=self.sleep)
        voters = SimpleNamespace(backlog=None, rng=rng, stop=stop)
        session = SimpleNamespace(voters=voters, has_agent=has_agent, node="n1", file_of=self.file_of)
        with admitted(session, caller, 15, **options):
            yield voters.backlog

    def wait_of(self, caller, **options):
        before_s = self.now_s
        with self.admitted(caller, **options):
            return round(self.now_s - before_s)


@pytest.fixture
def node(tmp_path, monkeypatch):
    with ExitStack() as stack:
        node = Node(tmp_path, stack)
        replace_source(monkeypatch, monotonic=lambda: node.now_s, sleep=node.sleep)
        yield node


def test_commands_enter_one_by_one_in_the_order_of_their_ranks(tmp_path):
    inside, late, early = (_Gate(str(tmp_path / "gate")) for _ in range(3))
    assert inside.enter()
    late.enqueue(2.0)
    early.enqueue(1.0)
    assert not early.enter()
    inside.close()
    assert not late.enter()
    assert early.enter()
    early.close()
    assert late.enter()
    late.close()


def test_a_stalled_command_at_the_gate_is_replaced_by_exactly_one_waiter(tmp_path, monkeypatch):
    now_s = 0.0
    replace_source(monkeypatch, monotonic=lambda: now_s)
    stopped, *waiters = gates = [_Gate(str(tmp_path / "gate")) for _ in range(3)]
    assert stopped.enter()
    for rank_s, waiter in enumerate(waiters):
        waiter.enqueue(rank_s)
    for now_s in (0.0, 4.0, 6.0):
        for waiter in waiters:
            waiter.replace_if_stalled()
        assert [waiter.enter() for waiter in waiters] == [now_s > 5, False]
    for each in gates:
        each.close()


def test_a_command_waits_while_the_one_holding_the_gate_is_active(node):
    node.keep_busy("gate", 1000, until_s=100)
    assert node.wait_of(Caller.HOLDER) == node.wait_of(Caller.BYPASS) == 0
    assert node.wait_of(Caller.CANDIDATE) == 100


def test_a_stop_request_and_a_time_limit_end_the_wait(node):
    node.keep_busy("gate", 1000)
    assert node.wait_of(Caller.CANDIDATE, is_stopped=lambda: node.now_s > 2) == 2
    assert node.wait_of(Caller.OTHER, wait_s=3) == 3


@pytest.mark.parametrize(("stay_s", "wait_s"), [(1, 5), (4, 60)])
def test_a_candidate_yields_to_busy_holders_only_while_their_renewals_are_late(node, stay_s, wait_s):
    node.keep_busy("holders", stay_s)
    assert node.wait_of(Caller.CANDIDATE) == wait_s


def test_a_candidate_enters_after_fast_holders_but_not_between_slow_ones(node):
    node.keep_busy("holders", 1, until_s=2)
    assert node.wait_of(Caller.CANDIDATE) == 2
    node.keep_busy("holders", 100, until_s=12)
    assert node.wait_of(Caller.CANDIDATE) == 15


def test_a_candidate_does_not_wait_long_for_a_stopped_holder(node):
    stopped = node.inside("holders")
    node.sleep(4)
    stopped.heartbeat()
    assert node.wait_of(Caller.CANDIDATE) == 5


def test_while_renewals_are_late_one_new_job_is_admitted_per_minute(node):
    node.keep_busy("holders", 4)
    node.keep_busy("gate", 1000, until_s=10, is_candidate=True)
    assert node.wait_of(Caller.CANDIDATE) == 70


def test_other_commands_pass_a_yielding_candidate_and_do_not_prolong_its_wait(node):
    node.keep_busy("holders", 4)
    node.others.append(lambda: node.inside("gate").close())
    assert node.wait_of(Caller.CANDIDATE) == 60


def test_a_candidate_leaves_the_queue_when_holders_arrive(node):
    inside = node.inside("gate")
    has_waiter = {}

    def act():
        if len(node.others) == 1 and node.now_s > 1:
            node.keep_busy("holders", 4)
        inside.heartbeat()
        has_waiter[int(node.now_s)] = inside.has_others()

    node.others.append(act)
    node.wait_of(Caller.CANDIDATE, wait_s=10)
    assert (has_waiter[0], has_waiter[9]) == (True, False)


def test_a_holder_whose_wait_timed_out_signals_that_it_is_late(node):
    inside = node.inside("holders")
    with node.admitted(Caller.HOLDER, wait_s=3):
        assert inside.read_heartbeat().stay_s == pytest.approx(3)


@pytest.mark.parametrize(("call", "wait_s"), [("open", 0), ("pwrite", 5)])
def test_a_full_disk_does_not_block_commands(node, monkeypatch, call, wait_s):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    node.keep_busy("gate", 1000)
    with monkeypatch.context() as patch:
        patch.setattr(os, call, fail)
        assert node.wait_of(Caller.CANDIDATE) == wait_s


@pytest.mark.parametrize("owns_folder", [True, False])
def test_the_owner_of_the_directory_replaces_a_gate_that_root_has_made(node, monkeypatch, owns_folder):
    node.inside("gate").close()
    path, real_open = file_of(node.folder, "polity", "n1", "gate"), os.open

    def refuse_old_file(name, *rest):
        if name == path and os.path.exists(path) and os.path.getsize(path):
            raise PermissionError
        return real_open(name, *rest)

    user = os.geteuid() + (not owns_folder)
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", refuse_old_file)
        patch.setattr(os, "geteuid", lambda: user)
        with node.admitted(Caller.OTHER):
            patch.undo()
            assert node.gate("gate").has_others() == owns_folder


def test_a_forked_child_does_not_keep_the_gate_locked(node):
    inside = node.inside("gate")
    of_child = os.dup(inside._file())
    inside.close()
    assert node.wait_of(Caller.OTHER) == 0
    os.close(of_child)


@pytest.mark.parametrize(
    ("runnable", "caller", "wait_s"),
    [(3, Caller.CANDIDATE, 0), (100_000, Caller.CANDIDATE, 9), (100_000, Caller.HOLDER, 0)],
)
def test_with_an_agent_only_candidates_on_an_overloaded_machine_wait(
    node, tmp_path, monkeypatch, runnable, caller, wait_s
):
    (tmp_path / "loadavg").write_text(f"0.1 0.1 0.1 {runnable}/200000 4711")
    monkeypatch.setenv("HOST_PROC", str(tmp_path))
    node.keep_busy("holders" if caller is Caller.HOLDER else "gate", 100, until_s=9)
    assert node.wait_of(caller, has_agent=True) == wait_s


def test_the_overload_check_reads_the_real_cpu_load_unless_host_proc_is_set(monkeypatch):
    monkeypatch.setattr(gate, "_RUNNABLE_PER_CORE", 0)
    assert not gate._is_cpu_overloaded(15)
    monkeypatch.delenv("HOST_PROC")
    assert gate._is_cpu_overloaded(15), "this process is runnable"
