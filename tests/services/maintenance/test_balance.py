"""The plan of `polity rebalance`, against a search through all placements."""

from collections import Counter
from itertools import combinations, product
from random import Random

import pytest

from polity_cli.services.maintenance.balance import Move, SeatOptions, plan


def draw(seed):
    """Up to seven services on up to five nodes, under any names. Some have a home, or two seats."""
    rng = Random(seed)
    nodes = [f"{rng.random():.4f}-{number}" for number in range(rng.randint(2, 5))]
    crowded = rng.sample(nodes, rng.randint(2, len(nodes)))
    services = {}
    for _ in range(rng.randint(1, 7 if len(nodes) < 5 else 5)):
        holders = rng.sample(crowded, rng.choice((1, 1, 1, 2)))
        share = rng.choice((0.3, 0.6, 1.0))
        standbys = [node for node in nodes if node not in holders and rng.random() < share]
        preferred_node = rng.choice([*holders, *standbys]) if rng.random() < 0.2 else None
        services[str(rng.random())] = SeatOptions(frozenset(holders), frozenset(standbys), preferred_node)
    return services, {node: rng.choice((0, 0, 1, 3)) for node in nodes}


def placements_of(options):
    found = map(frozenset, combinations(options.holders | options.standbys, len(options.holders)))
    return [nodes for nodes in found if options.preferred_node is None or options.preferred_node in nodes]


def cost(services, staying, placement):
    load = Counter(staying) + Counter(node for nodes in placement for node in nodes)
    moves = sum(len(nodes - old.holders) for old, nodes in zip(services.values(), placement, strict=True))
    return sum(count**2 for count in load.values()), moves


def after(services, moves):
    moved = dict(services)
    for role, source, target in moves:
        holders, standbys, preferred_node = moved[role]
        assert source in holders
        assert target in standbys
        moved[role] = SeatOptions(
            holders - {source} | {target}, standbys - {target} | {source}, preferred_node
        )
    return moved


@pytest.mark.slow
@pytest.mark.parametrize("hundred", range(6))
def test_no_placement_is_more_even_or_as_even_with_fewer_moves(hundred):
    lengths = Counter()
    for seed in range(100 * hundred, 100 * (hundred + 1)):
        services, staying = draw(seed)
        moves = plan(services, staying)
        moved = after(services, moves)
        best = min(cost(services, staying, each) for each in product(*map(placements_of, services.values())))
        assert cost(services, staying, [options.holders for options in moved.values()]) == best, seed
        assert len(moves) == best[1], seed
        assert all(options.preferred_node in (None, *options.holders) for options in moved.values()), seed
        for done in range(len(moves) + 1):  # a command that was interrupted, or has finished
            assert len(plan(after(services, moves[:done]), staying)) == len(moves) - done, seed
        lengths[min(len(moves), 2)] += 1
    assert min(lengths[0], lengths[1], lengths[2]) >= 10, "too few to prove something"


@pytest.mark.parametrize("seed", range(10))
def test_nine_services_on_three_nodes_become_three_each(seed):
    rng = Random(seed)
    nodes = {str(rng.random()) for _ in range(3)}
    holders = [rng.choice(sorted(nodes)[: 1 + seed % 3]) for _ in range(9)]
    services = {str(rng.random()): SeatOptions(frozenset([it]), frozenset(nodes - {it})) for it in holders}
    moves = plan(services, {})
    moved = after(services, moves)
    assert Counter(node for options in moved.values() for node in options.holders) == dict.fromkeys(nodes, 3)
    assert len(moves) == sum(max(0, count - 3) for count in Counter(holders).values())
    assert not plan(moved, {})


def test_a_service_makes_room_for_one_that_can_go_nowhere_else():
    def on(holder, *standbys):
        return SeatOptions(frozenset([holder]), frozenset(standbys))

    services = {"a": on("n1"), "b": on("n1", "n2"), "c": on("n2", "n3")}
    assert plan(services, {}) == [Move("b", "n1", "n2"), Move("c", "n2", "n3")]


def test_services_move_to_their_preferred_node_even_if_that_is_uneven():
    free = SeatOptions(frozenset(["n2"]), frozenset(["n1"]))
    away = SeatOptions(frozenset(["n1"]), frozenset(["n2"]), "n2")
    assert [move.role for move in plan({"a": free, "y": away, "z": away}, {})] == ["y", "z", "a"]
