"""The cost of a waiter does not grow with the queue. Three nodes vote; waiters are on other nodes."""

from collections import Counter
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.roles.run.waiting.queue import QUEUE_ENTRY_TTL_S
from polity_cli.roles.run.waiting.waiter import Waiter
from tests.proofs.simulation.runs.crowd import LEASE_S, QUEUED_S, VOTERS, Crowd
from tests.proofs.simulation.runs.environment import _Port
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.schedule import IN_MEMORY


def play(waiters, *incidents, span_s, prepare=lambda crowd: None, **options):
    with TemporaryDirectory(dir=IN_MEMORY) as folder:
        crowd = Crowd(waiters, incidents, folder, span_s, **options)
        members, choose_seat = _Port.members, Waiter.choose_seat
        prepare(crowd)

        def wake(waiter, session, *arguments):
            crowd.note(session.node, "wake")
            return choose_seat(waiter, session, *arguments)

        def list_members(port):
            crowd.note(port.home, "members")
            return members(port)

        with patch.object(Waiter, "choose_seat", wake), patch.object(_Port, "members", list_members):
            crowd.run()
    return crowd


def nodes(first, last):
    return [f"w{number}" for number in range(first, last + 1)]


def losing(is_lost, from_s, until_s):
    """Lose these questions for a while, as voters do that are overloaded."""

    def prepare(crowd):
        net = crowd.environment.net
        crowd.is_lost = lambda message: from_s <= net.now_s < until_s and is_lost(message)

    return prepare


@pytest.mark.slow
@pytest.mark.parametrize("waiters", [12, 36])
def test_idle_waiting_and_failover_cost_the_same_at_any_queue_length(waiters):
    crowd = play(waiters, Incident(70.0, "w0", Kind.CRASH), span_s=80.0)
    for node in nodes(11, waiters):
        minute = crowd.count(QUEUED_S, QUEUED_S + 60, [node])
        assert minute <= Counter(hint=6, place=1, quorum=1, members=2, wake=9), node
        assert crowd.count(70, 80, [node]) <= Counter(hint=1, wake=2), node
    assert crowd.count(QUEUED_S, QUEUED_S + 60, ["w1"]) <= Counter(
        hint=40, place=1, quorum=2, members=3, wake=42
    )
    assert crowd.count(70, 80, nodes(2, 10)) <= Counter(hint=50, quorum=6, members=6, wake=50)
    assert crowd.longest_reply < 200
    assert crowd.starts()[1:] == [
        ("w1", pytest.approx(70 + LEASE_S - 0.5, abs=1.1))
    ]  # a beat is up to 1.25 s old


@pytest.mark.release
def test_a_handover_costs_the_same_at_any_queue_length_and_keeps_the_order():
    crowd = play(36, Incident(QUEUED_S, "w0", Kind.STOP), span_s=QUEUED_S + 5, seconds=0.05)
    assert [node for node, _ in crowd.starts()] == nodes(0, 36)
    assert crowd.count(QUEUED_S, 99)["hint"] < 12 * 36


@pytest.mark.slow
@pytest.mark.parametrize("lost", [m.QueueQuery, m.Query | m.Beat], ids=["hints", "everything"])
def test_unresponsive_voters_cause_no_extra_queries_from_the_back_and_the_queue_recovers(lost):
    overload = losing(lambda message: isinstance(message, lost), QUEUED_S, 70.0)
    crowd = play(16, span_s=90.0, prepare=overload)
    for node in nodes(11, 16):
        work = crowd.count(QUEUED_S, 70, [node])
        assert work["hint"] <= 8, node
        assert work["quorum"] + work["place"] <= (2 if lost is m.QueueQuery else 30), node
    assert all(crowd.count(70, 90, [node])["by Serf"] <= 3 for node in nodes(1, 16))
    assert len(crowd.starts()) == (1 if lost is m.QueueQuery else 2)


def test_a_waiter_far_back_starts_at_once_after_a_transfer_to_its_node():
    crowd = play(7, Incident(4.0, "n0", Kind.TRANSFER, ("w7",)), span_s=6.0)
    assert [node for node, _ in crowd.starts()] == ["w0", "w7"]


@pytest.mark.slow
@pytest.mark.parametrize("end", [Kind.CRASH, Kind.STOP])
def test_the_first_living_waiter_takes_over_however_many_ahead_are_gone(end):
    ends = [Incident(QUEUED_S + (node == "w0") / 2, node, end) for node in nodes(0, 20)]
    crowd = play(22, *ends, span_s=QUEUED_S + 16)
    assert [node for node, _ in crowd.starts()] == ["w0", "w21"]


def test_voters_without_excerpt_support_return_the_whole_queue():
    earlier = losing(lambda message: isinstance(message, m.AskExcerpt), 0, 99)
    crowd = play(11, Incident(5.0, "w0", Kind.STOP), span_s=8.0, prepare=earlier, seconds=0.05)
    assert [node for node, _ in crowd.starts()] == nodes(0, 11)


@pytest.mark.slow
def test_a_queue_entry_returns_soon_after_the_voters_reboot_and_expires_after_a_kill():
    seen = []

    def look(crowd):
        ledger = crowd.environment.net.ledger("n0")
        for at_s in (5.5, 16.0, 16.0 + QUEUE_ENTRY_TTL_S):
            crowd.environment.net.call_at(at_s, lambda _: seen.append(len(ledger.waiters())))

    reboots = [Incident(5.0, node, kind) for kind in (Kind.CRASH, Kind.RESTART) for node in VOTERS]
    play(1, *reboots, Incident(16.0, "w1", Kind.KILL_BOTH), span_s=17.0 + QUEUE_ENTRY_TTL_S, prepare=look)
    assert seen == [0, 1, 0]


@pytest.mark.slow
def test_a_waiter_far_back_takes_a_vacancy_soon_if_all_ahead_have_left():
    leaving = [Incident(QUEUED_S + 4, node, Kind.STOP) for node in nodes(1, 11)]
    crowd = play(12, *leaving, Incident(QUEUED_S + 4.5, "w0", Kind.STOP), span_s=QUEUED_S + 20)
    assert crowd.starts()[1:] == [("w12", pytest.approx(QUEUED_S + 6, abs=1.5))]
