"""The simulator itself: time, faults one by one, and nodes that die."""

from collections.abc import Sequence
from random import Random

import pytest

from polity_cli.core.client import queries
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.bootstrap import BootstrapVerdict
from polity_cli.core.consensus.operation import Order, Purpose, Verdict
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.operations.bootstrap import run_bootstrap
from polity_cli.core.voter import handler
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.crashes import Point
from tests.proofs.simulator.faults import (
    Cut,
    Delay,
    Drop,
    Duplicate,
    During,
    Fault,
    Only,
    Parcel,
    Reorder,
    Slow,
    Stray,
    Way,
    hits,
)
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.network import DETECTION_S, Seeded, SimNet
from tests.proofs.simulator.operations import SimOperation
from tests.proofs.simulator.three_voters import Log, network, operation, operations, run
from tests.proofs.simulator.voter_lists import POLITY, ROLE, enter, voter_id


def test_the_real_operation_runner_works_in_the_simulator():
    net, voter_list = network()
    won = run(net, voter_list, Purpose.ELECT, "n1")
    assert (won.verdict, won.round_trips) == (Verdict.WON, 2)
    assert run(net, voter_list, Purpose.ELECT, "n2").verdict is Verdict.LOST
    assert run(net, voter_list, Purpose.RECALL, "n3").verdict is Verdict.RECALLED
    answer = run(net, voter_list, Purpose.QUERY, "n3")
    assert answer.tenure is not None
    assert (answer.tenure.term, answer.tenure.holder) == (2, None)


def test_a_simulated_cluster_is_bootstrapped_and_its_voter_set_is_fetched():
    net = SimNet(handler.answer, seed=3, faults=[Drop(0.1), Duplicate(0.1, 0.2)])
    for number in range(4):
        net.add(f"n{number}", MemoryLedger(voter_id(number)))
    nodes = [f"n{number}" for number in range(4)]
    bootstrapped = run_bootstrap(operations(net, "n0"), nodes, POLITY, SimpleMajority, deadline=Deadline(30))
    assert bootstrapped.verdict is BootstrapVerdict.BOOTSTRAPPED
    learnt = queries.learn_voter_list(operations(net, "n3"), deadline=Deadline(10))
    assert learnt == bootstrapped.record


def test_simulated_time_advances_only_during_waits():
    net, voter_list = network(Drop(1.0))
    assert net.clock() == 0
    outcome = run(net, voter_list, Purpose.QUERY, timeout_s=5)
    assert outcome.verdict is Verdict.NO_QUORUM
    assert net.clock() == 5


def test_simulated_operations_run_concurrently_with_an_operation_runner():
    net, voter_list = network()
    rivals = [operation(net, voter_list, f"E{i}", f"n{i}", seed=100 + i) for i in range(3)]
    for rival in rivals:
        net.call_at(0.005, lambda op: op.begin(local=None), rival)
    mine = run(net, voter_list, Purpose.ELECT, "n3")
    net.run(20.0)
    verdicts = [mine.verdict, *(rival.outcome.verdict for rival in rivals if rival.outcome is not None)]
    assert sorted(v.value for v in verdicts) == ["lost", "lost", "lost", "won"]


@pytest.mark.parametrize("step", range(1, 9))
def test_an_operation_can_be_killed_after_any_step(step):
    net, voter_list = network()
    dying = operation(net, voter_list, "E0", "n0", seed=1, dies_after=step)
    dying.begin(local=m.Register())
    net.run(20.0)
    assert dying.stopped == (step <= 4), "beginning and three answers are all the steps it takes"
    assert run(net, voter_list, Purpose.ELECT, "n1").verdict in (Verdict.LOST, Verdict.WON)


def test_a_faster_clock_ends_waits_earlier():
    net, voter_list = network(Drop(1.0))
    rng = Seeded(1)
    fast = SimOperation(
        net,
        Order(Purpose.QUERY, ROLE, "n3", rng.id()),
        voter_list,
        name="W",
        home="n3",
        rng=rng,
        rate=10.0,
        limit_s=5.0,
    )
    fast.begin(local=None)
    net.run(20.0)
    assert len(fast.sent) == 6
    net.run(20.0)
    assert fast.outcome is not None
    assert fast.outcome.verdict is Verdict.NO_QUORUM


def events(seed: int) -> list[str]:
    log = Log()
    net, voter_list = network(Drop(0.2), Delay(0.3, 0.3), Duplicate(0.2, 0.5), seed=seed, observer=log)
    run(net, voter_list, Purpose.ELECT, "n1")
    return [*log.lines, str(net.now_s)]


def test_one_seed_gives_one_sequence_of_events():
    assert events(5) == events(5)
    assert events(5) != events(6)


# Faults, one by one, on a parcel from n0 to n1.


def parcel(way: Way = Way.ASK, source: str = "n0", target: str = "n1", *, sent_s: float = 0.0) -> Parcel:
    net, _ = network()
    return Parcel(1, way, net.port("n0"), 0, source, target, b"", sent_s, sent_s + 0.02)


ANSWER = parcel(Way.ANSWER, "n1", "n0")


def through(fault: Fault, *parcels: Parcel) -> list[Sequence[Parcel]]:
    chance = Random(1)
    return [fault(each, chance) for each in parcels]


@pytest.mark.parametrize(
    ("fault", "sent", "arrive"),
    [
        (Drop(1.0), parcel(), 0),
        (Drop(0.0), parcel(), 1),
        (Duplicate(1.0, 0.1), parcel(), 2),
        (Cut({"n0"}, {"n1"}), parcel(), 0),
        (Cut({"n0"}, {"n1"}), ANSWER, 0),
        (Cut({"n0"}, {"n1"}, one_way=True), parcel(), 0),
        (Cut({"n0"}, {"n1"}, one_way=True), ANSWER, 1),
        (Cut({"n0"}, {"n2"}), parcel(), 1),
        (Only(Way.ANSWER, Drop(1.0)), parcel(), 1),
        (Only(Way.ANSWER, Drop(1.0)), ANSWER, 0),
        (During(1.0, 2.0, Drop(1.0)), parcel(sent_s=0.9), 1),
        (During(1.0, 2.0, Drop(1.0)), parcel(sent_s=1.0), 0),
        (During(1.0, 2.0, Drop(1.0)), parcel(sent_s=2.0), 1),
    ],
)
def test_each_fault_lets_the_expected_number_of_messages_arrive(fault, sent, arrive):
    (passed,) = through(fault, sent)
    assert len(passed) == arrive
    assert sum(hits([fault]).values()) == (0 if arrive == 1 else 1)


def test_delays_duplicates_and_slow_nodes_make_messages_arrive_later():
    on_time = parcel().due_s
    ((late,),) = through(Delay(1.0, 0.5), parcel())
    ((_, copy),) = through(Duplicate(1.0, 0.5), parcel())
    ((slow,),) = through(Slow("n0", 0.5), parcel())
    ((other,),) = through(Slow("n2", 0.5), parcel())
    assert late.due_s > on_time
    assert copy.due_s > on_time
    assert slow.due_s == on_time + 0.5
    assert other.due_s == on_time


def test_a_message_that_is_held_back_arrives_after_the_next_one():
    first, second = parcel(), parcel(sent_s=1.0)
    held, both = through(Reorder(1.0), first, second)
    assert held == ()
    assert [each.sent_s for each in both] == [1.0, 0.0]
    assert both[0].due_s < both[1].due_s


def test_an_answer_can_be_misdelivered_to_another_caller():
    net, _ = network()
    other = net.port("n3")
    ((stray,),) = through(Stray(1.0, lambda: [other]), ANSWER)
    assert (stray.caller, stray.target) == (other, "n3")
    ((question,),) = through(Stray(1.0, lambda: [other]), parcel())
    assert question.target == "n1"


# Nodes.


@pytest.mark.parametrize(
    ("point", "remembers"), [(Point.BEFORE_SAVE, False), (Point.BEFORE_REPLY, True)], ids=lambda v: str(v)
)
def test_a_voter_that_dies_while_it_handles_a_message_does_not_answer(point, remembers):
    log = Log()
    net, voter_list = network(observer=log)
    net.arm("n2", point)
    e = operation(net, voter_list, "E0", "n0", seed=1)
    e.begin(local=m.Register())
    net.run(0.2)
    assert "ask by Serf at n2: silence" in log.lines
    assert f"n2 dies {point.value}" in log.lines
    assert not net.is_up("n2")
    assert (net.ledger("n2").view(ROLE)[1] != m.Register()) == remembers


def test_a_voter_that_is_down_gets_no_messages_and_keeps_its_ledger():
    log = Log()
    net, voter_list = network(observer=log)
    run(net, voter_list, Purpose.ELECT)
    net.run(net.now_s + 1)
    register = net.ledger("n2").view(ROLE)[1]
    net.crash("n2")
    run(net, voter_list, Purpose.RECALL)
    assert net.ledger("n2").view(ROLE)[1] == register
    net.restart("n2")
    run(net, voter_list, Purpose.ELECT, "n3")
    assert net.ledger("n2").view(ROLE)[1] != register
    assert log.lines.count("n2 starts again") == 1


def test_votes_of_a_voter_with_a_new_ledger_do_not_count():
    log = Log()
    net, voter_list = network(observer=log)
    net.crash("n1")
    for node in ("n1", "n2"):
        stranger = MemoryLedger(b"stranger" if node == "n1" else b"newcomer")
        enter(stranger, voter_list)
        net.restart(node, stranger)
    outcome = run(net, voter_list, Purpose.ELECT, timeout_s=5)
    assert outcome.verdict in (Verdict.NO_QUORUM, Verdict.UNKNOWN)
    assert "n1 starts without its ledger" in log.lines


def test_a_paused_node_handles_its_messages_afterwards():
    log = Log()
    net, voter_list = network(observer=log)
    net.pause("n2")
    e = operation(net, voter_list, "E0", "n0", seed=1)
    e.begin(local=m.Register())
    net.run(3.0)
    assert e.outcome is not None
    assert "ask by Serf at n2: answer" not in log.lines
    net.resume("n2")
    net.run(3.1)
    assert log.lines.count("ask by Serf at n2: answer") == len(e.sent)
    assert net.ledger("n2").view(ROLE)[1] == net.ledger("n1").view(ROLE)[1]


def test_an_operation_on_a_paused_node_is_paused_too():
    net, voter_list = network()
    e = operation(net, voter_list, "E0", "n3", seed=1)
    e.begin(local=None)
    net.pause("n3")
    net.run(10.0)
    assert e.is_active
    assert len(e.sent) == 1
    net.resume("n3")
    net.run(12.0)
    assert not e.is_active


def test_the_failure_detector_reports_a_crash_only_after_its_delay():
    net, _ = network()
    net.crash("n1")
    assert {node.name for node in net.members() if node.status == "failed"} == set()
    net.run(DETECTION_S)
    assert {node.name for node in net.members() if node.status == "failed"} == {"n1"}
    assert {node.name for node in net.members() if node.votes} == {"n0", "n1", "n2"}
    net.restart("n1")
    assert {node.status for node in net.members()} == {"alive"}


def test_a_message_that_is_not_a_reply_is_counted_and_ignored():
    net, _ = network()
    port = net.port("n0")
    port.receive(ANSWER._replace(data=b"rubbish"))
    assert port.listen(1.0) is None
    assert port.undecodable == 1


def test_clearing_drops_all_events():
    net, voter_list = network()
    net.pause("n1")
    operation(net, voter_list, "E0", "n0", seed=1).begin(local=m.Register())
    net.run(0.05)
    net.clear()
    net.resume("n1")
    before = net.tick
    net.run(10.0)
    assert net.tick == before


def test_without_a_voter_there_is_no_answer():
    net = SimNet(handler.answer)
    net.add("n0")
    with pytest.raises(NoQuorum):
        queries.learn_voter_list(operations(net, "n0"), deadline=Deadline(5))
