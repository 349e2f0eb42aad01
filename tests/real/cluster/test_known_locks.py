"""A drain or a pause lets a holder finish if it is known to be a lock, although another node is waiting."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from math import inf

import pytest

from polity_cli import ElectionAborted, StillWorking
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.operations.waiters import queue_of
from polity_cli.devcluster import wait_for
from polity_cli.roles.run.holding.known_locks import KnownLocks
from polity_cli.system.clock import Deadline
from tests.real.cluster.holds import nodes as nodes
from tests.real.cluster.holds import polities as polities
from tests.real.cluster.holds import role as role
from tests.real.cluster.holds import waiting
from tests.real.cluster.maintenance import WAIT_LIMIT_S, Workload, configured, told
from tests.real.cluster.runs import end, running

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("options", "as_block", "as_decorator"),
    [
        ({}, False, True),
        ({"wait": False}, False, True),
        ({"wait": inf}, False, True),
        ({"wait": 0}, True, True),
        ({"wait": 60, "max": 2}, True, True),
        ({"wait": 60, "service": True}, False, False),
    ],
)
def test_which_holds_are_reported_as_locks(polities, role, options, as_block, as_decorator):
    holder, asker, _ = polities

    def is_lock():
        with asker._session() as session:
            return KnownLocks().must_wait(session, role, session.tenure_of(role))

    with holder.hold(role, **options):
        assert is_lock() == as_block
    assert holder.hold(role, **options)(is_lock)() == as_decorator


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
    with polities[0].hold(role, wait=60), running(n2, role, "--wait-for", "600", "--", "true"):
        wait_for(lambda: "n2" in waiting(n3, role), WAIT_LIMIT_S, "n2 to wait")
        try:
            stderr = n3.polity("drain", n1.name, "--timeout", "3").stderr
        finally:
            polities[2].undrain(n1.name)
    at_once, error = (line for line in stderr.splitlines() if "marks it as a lock" in line)
    assert at_once.startswith("polity: waiting:")
    assert all("`service=True`" in line and "`--wait` and `--lease`" in line for line in (at_once, error))
    assert "standby" not in stderr.replace(role, "")


def test_a_waiting_pause_is_queued_but_is_no_standby(nodes, polities, role):
    def queued():
        with polities[1]._session() as session:
            return [place.node for place in queue_of(session, role, deadline=Deadline(5)).places]

    with polities[0].hold(role, wait=60), nodes.nodes[2].popen("pause", role) as pause:
        try:
            wait_for(lambda: queued() == [PAUSED], WAIT_LIMIT_S, "the place")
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
                with polity.hold(role, wait=600) as held:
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


@pytest.mark.release
def test_a_drain_waits_for_a_command_with_a_timeout_if_its_node_reports_it(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    with Workload(tmp_path, n3) as work:
        command = work.job(n1, "migration", "--wait-for", "600")
        work.stand_by(n2, "migration", "--wait-for", "600")
        n1.kill_voter()
        n1.start_voter()
        assert "migration is still running" in str(told(n3, "drain", "n1", "--timeout", "12")[1])
        work.finish()
        assert told(n3, "drain", "n1")[0] == 0
        assert end(command)[0] == 0
