"""Roles that killed runs have left held."""

import os
import signal
import subprocess
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.devcluster import wait_for
from polity_cli.errors import NoQuorum
from polity_cli.roles.run import run_locks
from polity_cli.roles.run.reasons import lease_over
from polity_cli.roles.run.releasing import abandoned_roles
from polity_cli.roles.run.releasing.abandoned_roles import AbandonedRoles, clear, release_abandoned
from polity_cli.roles.run.releasing.survivors import kill_survivors
from polity_cli.system import processes
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.source import replace_source
from tests.roles.run.specs import SETTINGS, VOTER_LIST, held_role
from tests.support.needs import demand


def session_of(**verdicts):
    """A session on n1 whose recall of each role has this verdict."""
    return SimpleNamespace(
        node="n1",
        ignoring_other_clusters=nullcontext,
        voter_list=lambda: VOTER_LIST,
        recall=lambda role, **_: Outcome(verdicts[role], None, None, frozenset(), frozenset(), 2, 3, 1),
    )


@pytest.fixture
def lock(tmp_path):
    """The lock of a new run, after one that was killed in term 7."""
    lock = held_role(tmp_path).lock
    lock.write("job", 7)
    yield lock
    lock.close()


def test_a_leftover_role_is_released_even_if_a_foreign_cluster_has_joined(simulated, caplog):
    cluster = simulated(3, 4)
    session = cluster.session("n1")
    place = cluster.folder, "polity", "n1"
    for role, term in (("known", 1), ("not known yet", 0)):
        session.elect(role)
        with closing(run_locks.lock_run(*place, role, agent=cluster.folder)) as lock:
            lock.write(role, term)
    cluster.bootstrap_another("n4")
    release_abandoned(session, cluster.settings("n1"))
    recalls = {done.order.role: done.order for done in cluster.done[2:]}
    assert {role: order.term for role, order in recalls.items()} == {"known": 1, "not known yet": 1}
    for order in recalls.values():  # not released, because processes of the command may still run
        assert (order.final, order.released, order.reason) == (True, False, "left held by an earlier run")
    assert not session.voters.ignores_other_clusters
    assert len(caplog.messages) == 2
    assert list(run_locks.orphans(*place)) == []


def _move(session, **options):
    session.transfer("job", "n1", anew=True, leased=True, **options)


def _regain_while_pinned(session):
    _move(session, reason="its work is pinned here")
    session.leases.renew("job", 3, 60, deadline=Deadline(5.0))


@pytest.mark.parametrize(
    ("previous", "give", "stays"),
    [
        pytest.param("n2", partial(_move, reason="rebalance"), True, id="moved"),
        pytest.param("n2", partial(_move, reason=lease_over("n2")), False, id="taken over"),
        pytest.param("n2", _move, False, id="reason lost"),
        pytest.param("n2", _regain_while_pinned, False, id="regained"),
        pytest.param("n1", partial(_move, reason="nightly"), False, id="own term"),
    ],
)
def test_a_file_without_a_term_releases_only_what_a_run_may_have_won(simulated, previous, give, stays):
    cluster = simulated(3)
    cluster.session(previous).elect("job", leased=True)
    session, place = cluster.session("n1"), (cluster.folder, "polity", "n1")
    with closing(run_locks.lock_run(*place, "job", agent=cluster.folder)) as lock:
        lock.forget_term("job")
    give(session)
    release_abandoned(session, cluster.settings("n1"))
    assert session.who("job").tenure.holder == ("n1" if stays else None)
    assert list(run_locks.orphans(*place)) == []


def test_a_role_without_a_quorum_is_kept_for_later_and_delays_no_other(tmp_path, caplog):
    place = str(tmp_path), "polity", "n1"
    verdicts = {
        "silent": Verdict.NO_QUORUM,
        "held": Verdict.RECALLED,
        "vacant": Verdict.VACANT,
        "quiet": Verdict.NO_QUORUM,
    }
    for role in verdicts:
        lock = run_locks.lock_run(*place, role, agent=str(tmp_path))
        lock.write(role, 7)
        lock.close()
    release_abandoned(session_of(**verdicts), SETTINGS._replace(state_dir=str(tmp_path)))
    assert {role for role, _, _ in run_locks.orphans(*place)} == {"silent", "quiet"}
    assert caplog.messages == ["released held, which was left held by an earlier process on n1"]


def test_no_new_run_begins_while_the_earlier_one_may_hold_the_role(lock):
    with pytest.raises(NoQuorum):
        clear(session_of(job=Verdict.NO_QUORUM), lock, Deadline(1.0))
    assert lock.read() == ("job", 7)


def test_an_earlier_command_has_ended_only_if_root_finds_none_of_its_processes(lock, tmp_path, monkeypatch):
    demand("only root reads the variables of all processes" if os.geteuid() else None)
    role = tmp_path.name  # other tests run commands under the role `spec` meanwhile

    def ended_up_to():
        lock.write(role, 7)
        term = clear(session_of(**{role: Verdict.RECALLED}), lock, Deadline(1.0))
        assert lock.read() is None
        return term

    variables = {"POLITY_ROLE": role, "POLITY_NODE": "n1"}
    with subprocess.Popen(
        ["/bin/sh", "-c", "echo; read x"], env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        process.stdout.readline()
        assert ended_up_to() == 0
    assert ended_up_to() == 7
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert ended_up_to() == 0


@pytest.mark.parametrize(
    ("process_term", "leased_term", "ended_up_to"),
    [(5, 7, 7), (7, 7, 0), (5, 5, 0)],
    ids=["spared earlier", "of the killed run", "which the killed run was waiting for"],
)
def test_a_process_delays_the_next_run_only_if_it_may_hold_the_role(
    simulated, lock, tmp_path, process_term, leased_term, ended_up_to
):
    demand("only root reads the variables of all processes" if os.geteuid() else None)
    role = tmp_path.name
    session = simulated(3).session("n1")
    session.elect(role)
    session.leases.renew(role, leased_term, 60, deadline=Deadline(5.0))
    lock.write(role, 7)
    variables = {"POLITY_ROLE": role, "POLITY_NODE": "n1", "POLITY_TERM": str(process_term)}
    with subprocess.Popen(
        ["/bin/sh", "-c", "echo; read x"], env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        process.stdout.readline()
        assert clear(session, lock, Deadline(5.0)) == ended_up_to


@pytest.mark.parametrize("free_in", ["this polity", "another polity", "none yet"])
def test_a_dead_hold_is_released_only_if_it_had_finished_waiting_for_its_predecessors(simulated, free_in):
    cluster = simulated(3)
    session = cluster.session("n1")
    session.elect("job")
    place = cluster.folder, "polity", "n1", "job"
    with closing(run_locks.lock_run(*place, agent=cluster.folder, is_block=True)) as lock:
        lock.write("job", 1)
        if free_in != "none yet":
            lock.note_free("job", 1, session.voter_list().polity if free_in == "this polity" else b"12345678")
    assert [run_locks.is_left_behind(lock.path) for _ in range(2)] == [True, False], "a hook tries at once"
    with closing(run_locks.lock_run(*place, agent=cluster.folder)) as lock:
        ended_up_to = clear(session, lock, Deadline(5.0))
    assert ended_up_to == cluster.done[-1].order.released == (free_in == "this polity")


def test_an_agent_releases_dead_holds_immediately_and_commands_later_with_backoff(tmp_path, monkeypatch):
    for role in ("block", "command"):
        place = str(tmp_path), "polity", "n1", role
        with closing(run_locks.lock_run(*place, agent=str(tmp_path), is_block=role == "block")) as lock:
            lock.write(role, 7)
    orphans, due = AbandonedRoles(SETTINGS._replace(state_dir=str(tmp_path)), "n1", 4.0), []
    for now_s in range(5):
        replace_source(monkeypatch, monotonic=lambda now_s=now_s: now_s)
        due.append(orphans.due())
    assert due == [{"block"}, {"block"}, set(), {"block"}, {"command"}]


@pytest.mark.parametrize("has_finished", [False, True], ids=["killed", "left running on purpose"])
def test_the_survivors_of_a_run_keep_its_role(tmp_path, monkeypatch, has_finished):
    monkeypatch.setattr("polity_cli.system.processes.family", lambda pid: [pid])  # ours is a child
    role = tmp_path.name
    place = str(tmp_path), "polity", "n1"
    with closing(run_locks.lock_run(*place, role, agent=str(tmp_path))) as lock:
        lock.invocation = run_locks.RunInvocation(role, session=1)
        lock.write(role, 7)
        if has_finished:
            lock.note_idle()
    variables = {"POLITY_INVOCATION": role}
    survivor = ["setsid", "sh", "-c", "echo; read x"]
    with subprocess.Popen(survivor, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        release_abandoned(session_of(**{role: Verdict.RECALLED}), SETTINGS._replace(state_dir=str(tmp_path)))
    assert len(list(run_locks.orphans(*place))) == (0 if has_finished else 1)


@pytest.mark.parametrize("has_finished", [False, True], ids=["killed", "left running on purpose"])
def test_survivors_are_killed_at_once_unless_their_run_has_spared_them(tmp_path, monkeypatch, has_finished):
    invocation = run_locks.RunInvocation(tmp_path.name, os.getsid(0))
    with closing(run_locks.lock_run(str(tmp_path), "polity", "n1", "job", agent=str(tmp_path))) as lock:
        lock.is_on_terminal, lock.invocation = True, invocation
        lock.write("job", 7)
        if has_finished:
            lock.note_idle()
    # The survivor must not be a child of this process, which stands in for the agent.
    script = "sleep 60 >/dev/null & echo $!"
    pid = int(subprocess.check_output(["sh", "-c", script], env={"POLITY_INVOCATION": invocation.id}))
    monkeypatch.setattr(processes, "children", lambda _: ())  # even if this process adopts orphans
    try:
        # During exec(2), a process shows no environment, so only the agent's next search would kill it.
        shown = Path(f"/proc/{pid}")
        wait_for(lambda: (shown / "cmdline").read_bytes().startswith(b"sleep"), 10, "the survivor's exec")
        wait_for((shown / "environ").read_bytes, 10, "the survivor's environment")
        assert AbandonedRoles(SETTINGS._replace(state_dir=str(tmp_path)), "n1", 15.0).due() == set()
        assert processes.is_running(pid) == has_finished
    finally:
        processes.signal_all([pid], signal.SIGKILL)


def test_the_parent_of_a_step_under_sudo_is_suspended_until_that_has_exited(tmp_path, monkeypatch, caplog):
    invocation = run_locks.RunInvocation(tmp_path.name, os.getsid(0))
    with closing(run_locks.lock_run(str(tmp_path), "polity", "n1", "job", agent=str(tmp_path))) as lock:
        lock.is_on_terminal, lock.invocation = True, invocation
        lock.write("job", 7)
        record = lock.record()
    script = "env -i sh -c 'echo $$; exec sleep 60' & wait"
    variables = {"POLITY_INVOCATION": invocation.id}
    children = processes.children  # this process stands in for the agent, which would spare its own
    monkeypatch.setattr(processes, "children", lambda pid: () if pid == os.getpid() else children(pid))
    with subprocess.Popen(["sh", "-c", script], env=variables, stdout=subprocess.PIPE) as parent:
        step = int(parent.stdout.readline())
        monkeypatch.setattr(processes, "refuses_signals", lambda pid: pid == step)
        try:
            AbandonedRoles(SETTINGS._replace(state_dir=str(tmp_path)), "n1", 15.0).due()
            assert os.WIFSTOPPED(os.waitpid(parent.pid, os.WUNTRACED)[1])
            assert f"process {step}" in caplog.text
            assert step in kill_survivors(record), "a later search keeps the role on this node too"
            os.kill(step, signal.SIGKILL)
            wait_for(lambda: not processes.is_running(step), 10, "the step's exit")
            assert kill_survivors(record) == []
            assert parent.wait(10) == -signal.SIGKILL
        finally:
            processes.signal_all([step], signal.SIGKILL)
            parent.kill()


def test_after_a_run_on_a_terminal_even_root_waits_for_the_lease(lock, tmp_path):
    lock.is_on_terminal = True
    lock.write(tmp_path.name, 7)
    assert clear(session_of(**{tmp_path.name: Verdict.RECALLED}), lock, Deadline(1.0)) == 0


def test_whatever_keeps_a_role_is_logged_once_even_if_it_appears_later(lock, tmp_path, monkeypatch, caplog):
    lock.close()
    abandoned, warnings = AbandonedRoles(SETTINGS._replace(state_dir=str(tmp_path)), "n1", 0.0), []
    for minute, pids in enumerate([[], [os.getpid()], [os.getpid()], [os.getppid()]]):
        replace_source(monkeypatch, monotonic=lambda minute=minute: 60 * minute)
        monkeypatch.setattr(abandoned_roles, "kill_survivors", lambda *_, pids=pids: pids)
        abandoned.due()
        warnings.append(len(caplog.messages))
    assert warnings == [0, 1, 1, 2]
