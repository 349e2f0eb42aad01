"""A drain or a pause lets a lock finish, and a pause that fails leaves nothing behind."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from polity_cli import ElectionAborted, StillWorking
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.operations.waiters import queue_of
from polity_cli.devcluster import wait_for
from polity_cli.system.clock import Deadline
from tests.real.cluster.holds import connect, waiting
from tests.real.cluster.holds import nodes as nodes
from tests.real.cluster.holds import polities as polities
from tests.real.cluster.holds import role as role
from tests.real.cluster.maintenance import WAIT_LIMIT_S, Workload, await_message, configured, told
from tests.real.cluster.runs import end, running
from tests.support.releases import LATEST, exported, use

pytestmark = pytest.mark.slow


def queued(polity, role):
    with polity._session() as session:
        return [place.node for place in queue_of(session, role, deadline=Deadline(5)).places]


@pytest.mark.parametrize(
    "options", [(), ("--wait", "--lease", "20"), ("--wait", "--keep-on-failure")], ids=" ".join
)
def test_a_drain_lets_a_task_finish_that_others_wait_for(cluster, tmp_path, options):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    with Workload(tmp_path, n3) as work:
        task = work.job(n1, "reindex", *options)
        work.stand_by(n2, "reindex", "--wait-for", "600")
        with n3.popen("drain", "n1") as drain:
            await_message(drain, "reindex is still running, and is allowed to finish as a lock")
            work.finish()
            assert (end(task)[0], end(drain)[0]) == (0, 0)


@pytest.mark.parametrize("options", [("--wait",), ("--keep",), ("--wait", "--keep-on-failure")], ids=" ".join)
def test_a_pause_waits_for_the_command_of_a_lock_and_goes_before_its_waiters(nodes, role, tmp_path, options):
    n1, n2, n3 = nodes.nodes
    with Workload(tmp_path, n3) as work:
        task = work.job(n1, role, *options)
        work.stand_by(n2, role, "--wait-for", "600")
        with n3.popen("pause", role) as pause:
            await_message(pause, "it is still running on n1, and is allowed to finish as a lock")
            work.finish()
            assert (end(task)[0], end(pause)[0]) == (0, 0)
        assert work.starts(role) == []


@pytest.mark.parametrize("options", [(), ("--keep-on-failure",)], ids=str)
def test_a_wait_for_the_lock_of_a_failed_node_says_so(cluster, tmp_path, options):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    with Workload(tmp_path, n3) as work:
        task = work.job(n1, "reindex", "--grace", "600", *options)
        task.send_signal(signal.SIGSTOP)  # so that it cannot release the role
        n1.kill()
        try:
            wait_for(lambda: n2.members()["n1"] == "failed", WAIT_LIMIT_S, "Serf to notice")
            for words in (("pause", "reindex"), ("drain", "n1")):
                error = told(n2, *words, "--timeout", "5")[1]["error"]
                assert "n1 holds it, and is failed in Serf" in error
                assert "A server never finishes" not in error
        finally:
            task.kill()


def test_a_forced_pause_stops_a_lock(nodes, role, tmp_path):
    with Workload(tmp_path, nodes["n3"]) as work:
        task = work.job(nodes["n1"], role, "--wait", "--keep")
        assert told(nodes["n3"], "pause", role, "--force")[0] == 0
        assert end(task)[0] == 122


@pytest.mark.parametrize("stop", [None, signal.SIGINT, signal.SIGHUP], ids=["timeout", "ctrl-c", "logout"])
def test_a_failed_pause_leaves_no_seat_paused(nodes, polities, role, stop):
    first = polities[0].hold(role, max=2).acquire()
    with polities[1].hold(role, max=2):
        first.release()
        with nodes["n3"].popen("pause", role, "--timeout", "600" if stop else "3") as pause:
            await_message(pause, "#2 is not paused")
            if stop:
                assert polities[0].tenure(role).is_paused
                pause.send_signal(stop)
            code, _, errors = end(pause)
        assert (code, "resume" in errors) == (128 + stop if stop else 3, False)
        polities[0].hold(role, max=2, wait=False).acquire().release()


@pytest.mark.parametrize("is_old", [False, True], ids=["current", "latest-release"])
def test_a_short_wait_gets_the_free_lock_after_a_killed_pause(cluster, tmp_path, is_old):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    if is_old:
        use(n3, exported(LATEST, tmp_path))
    with connect(n1) as polity:
        with polity.hold("invoices"), n3.popen("pause", "invoices") as pause:
            wait_for(lambda: queued(polity, "invoices") == [PAUSED], WAIT_LIMIT_S, "the place")
            pause.kill()
        polity.hold("invoices", wait=0.5).acquire().release()
    assert n2.polity("run", "invoices", "--wait-for", "1", "--", "true").returncode == 0


def test_a_pause_does_not_interrupt_a_decorated_function(nodes, polities, role):
    @polities[0].hold(role)
    def work():
        with running(nodes.nodes[1], role, "--wait-for", "600", "--", "true"):
            wait_for(lambda: "n2" in waiting(nodes.nodes[2], role), WAIT_LIMIT_S, "n2 to wait")
            with pytest.raises(StillWorking, match=r"still running on n1, .* as a lock\. .*`service=True`"):
                polities[2].pause(role, timeout_s=1)

    work()


def test_a_drain_explains_a_lock_and_asks_for_no_standby(nodes, polities, role):
    n1, n2, n3 = nodes.nodes
    with polities[0].hold(role), running(n2, role, "--wait-for", "600", "--", "true"):
        wait_for(lambda: "n2" in waiting(n3, role), WAIT_LIMIT_S, "n2 to wait")
        try:
            stderr = n3.polity("drain", n1.name, "--timeout", "3").stderr
        finally:
            polities[2].undrain(n1.name)
    at_once, error = (line for line in stderr.splitlines() if "allowed to finish as a lock" in line)
    assert at_once.startswith("polity: waiting:")
    assert all("`service=True`" in line and "`--service`" in line for line in (at_once, error))
    assert "standby" not in stderr.replace(role, "")


def test_a_waiting_pause_is_queued_but_is_no_standby(nodes, polities, role):
    with polities[0].hold(role, wait=60), nodes.nodes[2].popen("pause", role) as pause:
        try:
            wait_for(lambda: queued(polities[1], role) == [PAUSED], WAIT_LIMIT_S, "the place")
            for options in ((), ("--cached",)):
                assert (
                    json.loads(nodes.nodes[1].polity("who", role, "--json", *options).stdout)["waiting"] == []
                )
        finally:
            pause.terminate()


def test_a_pause_gets_its_turn_between_workers_that_never_rest(polities, role):
    calls = []

    def work(polity):
        with suppress(ElectionAborted):
            while True:
                with polity.hold(role) as held:
                    calls.append(held.term)
                    held.wait(2)

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, polity) for polity in polities[:2]]
        try:
            wait_for(lambda: len(calls) > 1, WAIT_LIMIT_S, "the workers")
            polities[2].pause(role, timeout_s=WAIT_LIMIT_S)
        finally:
            for polity in polities[:2]:
                polity.close()
    assert [worker.exception() for worker in workers] == [None, None]


@pytest.mark.parametrize("old", ["holder", "command", "drain"])
def test_a_drain_lets_a_plain_lock_finish_in_a_cluster_that_is_half_upgraded(cluster, tmp_path, old):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    release = exported(LATEST, tmp_path)
    if old != "drain":
        use(n1, release)
    if old == "holder":
        n1.kill_voter()
        n1.start_voter()
    else:
        use(n3, release)
    with Workload(tmp_path, n2) as work:
        task = work.job(n1, "reindex")
        work.stand_by(n2, "reindex", "--wait-for", "600")
        with n3.popen("drain", "n1") as drain:
            await_message(drain, "reindex is still running, and is allowed to finish")
            work.finish()
            assert (end(task)[0], end(drain)[0]) == (0, 0)
