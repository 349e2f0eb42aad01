"""The queue in front of the library's operations. Turns do not expire here, unless a test is about that."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from math import inf

import pytest

from polity_cli import Polity, api
from polity_cli.errors import ElectionAborted
from polity_cli.library.admission import AT_ONCE, Admission
from polity_cli.system.stop import Stop
from polity_cli.testing import FakeCluster

PATIENCE_S = 60


def fill(admission, stack):
    for _ in range(AT_ONCE):
        assert stack.enter_context(admission.turn(15, Stop())) == 15


class ObservedStop(Stop):
    """Shows that its operation has joined the queue, after which it checks the flag."""

    def __init__(self):
        super().__init__()
        self.is_queued = threading.Event()

    def is_set(self):
        is_set = super().is_set()
        self.is_queued.set()
        return is_set


def test_further_operations_run_in_order_of_arrival_as_turns_end():
    admission, order = Admission(inf), []

    def operate(number, stop):
        with admission.turn(2 * PATIENCE_S, stop):
            order.append(number)

    with ThreadPoolExecutor(20) as pool, ExitStack() as running:
        for _ in range(AT_ONCE - 1):
            running.enter_context(admission.turn(15, Stop()))
        with admission.turn(15, Stop()):
            queued = []
            for number in range(20):
                queued.append(pool.submit(operate, number, stop := ObservedStop()))
                assert stop.is_queued.wait(PATIENCE_S)
            assert order == []
        queued[-1].result(PATIENCE_S / 2)
    assert order == list(range(20))


def test_operations_that_take_long_give_up_their_turns():
    admission = Admission(0.01)
    with ExitStack() as running:
        fill(admission, running)
        with admission.turn(PATIENCE_S, Stop()) as left_s:
            assert left_s > PATIENCE_S / 2


def test_an_operation_keeps_half_of_its_time_limit():
    admission = Admission(inf)
    with ExitStack() as running:
        fill(admission, running)
        with admission.turn(0.02, Stop()) as left_s:
            assert left_s == 0.01


@pytest.fixture
def turns(monkeypatch):
    """All turns are taken until this stack is closed."""
    monkeypatch.setattr(api, "ADMISSION", Admission(inf))
    with ExitStack() as running:
        fill(api.ADMISSION, running)
        yield running


def test_renewals_releases_and_waits_pass_a_queued_election_and_query(turns):
    with FakeCluster(), Polity() as polity, ThreadPoolExecutor(1) as pool:
        election = polity.run_election("queued", timeout_s=600)
        query = pool.submit(polity.tenure, "other", timeout_s=600)
        try:
            polity.run_election("leased", lease_s=90, timeout_s=600).result(PATIENCE_S)
            polity.run_election("waited", wait=True, timeout_s=600).result(PATIENCE_S)
            assert polity.run_recall_election("waited", timeout_s=600).result(PATIENCE_S).is_vacant
            with polity.hold("lock"):
                pass
            assert not election.done()
            assert not query.done()
        finally:
            turns.close()
        assert election.result(PATIENCE_S).holder == polity.node
        assert query.result(PATIENCE_S).is_vacant


def test_an_abort_ends_a_queued_election_without_effect(turns, monkeypatch):
    with FakeCluster(), Polity() as polity:
        monkeypatch.setattr("polity_cli.library.election.Stop", ObservedStop)
        election = polity.run_election("queued", timeout_s=600)
        assert election._abort.is_queued.wait(PATIENCE_S)
        election.abort()
        with pytest.raises(ElectionAborted):
            election.result(PATIENCE_S)
        turns.close()
        assert polity.query_role("queued") is None
