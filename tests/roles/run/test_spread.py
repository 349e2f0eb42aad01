"""How standbys order themselves. `tests/proofs/simulation/runs/test_spread.py` simulates whole clusters."""

from collections import Counter
from itertools import count
from random import Random

import pytest

from polity_cli.core.config.failover import MAX_PRIORITY
from polity_cli.roles.run.waiting.spread import CandidateQueue, balanced_successors, priority_of


def settle(queues, own_services, rng):
    """Let heirs step back, several at once and in any order, until none would. Returns the heirs' loads."""
    tickets = count(100)
    for _ in range(200):
        successors = balanced_successors(queues.values(), own_services)
        willing = [queue for queue in queues.values() if successors[queue.seat] != queue.standbys[0]]
        if not willing:
            return Counter(own_services) + Counter(successors.values())
        for seat, (first, *others), _ in rng.sample(willing, rng.randint(1, len(willing))):
            queues[seat] = CandidateQueue(seat, [*others, first], next(tickets))
    raise AssertionError("the heirs keep stepping back")


def draw(rng, nodes, services, *, are_everywhere):
    queues = {}
    for _ in range(services):
        seat = str(rng.random())
        standbys = list(nodes) if are_everywhere else rng.sample(nodes, rng.randint(1, len(nodes)))
        queues[seat] = CandidateQueue(seat, standbys, rng.randrange(100))
    return queues


@pytest.mark.parametrize(("standbys", "loads"), [(2, [4, 5]), (4, [2, 2, 2, 3]), (12, [1] * 9)])
def test_nine_services_spread_evenly_under_any_names(standbys, loads):
    for seed in range(50):
        rng = Random(seed)
        queues = draw(rng, [str(rng.random()) for _ in range(standbys)], 9, are_everywhere=True)
        assert sorted(settle(queues, {}, rng).values()) == loads, seed


def test_the_queues_converge_and_no_failover_disturbs_them():
    for seed in range(300):
        rng = Random(seed)
        nodes = [f"n{number}" for number in range(rng.randint(2, 6))]
        own_services = Counter({node: rng.choice((0, 0, 1, 4)) for node in nodes})
        queues = draw(rng, nodes, rng.randint(1, 12), are_everywhere=False)
        load = settle(queues, own_services, rng)
        for queue in queues.values():
            assert load[queue.standbys[0]] <= 1 + min(load[node] for node in queue.standbys), seed
        for seat in rng.sample(sorted(queues), len(queues)):
            own_services[queues.pop(seat).standbys[0]] += 1
            firsts = {queue.seat: queue.standbys[0] for queue in queues.values()}
            assert balanced_successors(queues.values(), own_services) == firsts, seed


def test_the_preferred_node_is_first_and_an_ineligible_node_last_regardless_of_priority():
    order = [
        priority_of("home", MAX_PRIORITY, "HOME"),
        priority_of("other", 0, "home"),
        priority_of("other", MAX_PRIORITY, "home"),
        priority_of("home", 0, "home", is_unfit=True),
    ]
    assert order == sorted(set(order))


def test_without_a_preferred_node_only_an_unfit_node_has_its_priority_adjusted():
    assert [priority_of("n1", 7, "", is_unfit=is_unfit) for is_unfit in (False, True)] == [7, 108]
