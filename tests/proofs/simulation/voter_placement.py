"""Scenarios with zones and single voters, for the simulation in `voter_list.py`.

- N6: once the list has settled, no zone can end the quorum, unless the nodes allow no better list.
- N7: a group can grow from one node and shrink again, without ever depending on exactly two voters.
"""

from itertools import combinations

from tests.proofs.simulation.voter_list import SETTINGS, World

SETTLE_S = 90


def check_spread(world):
    world.check_settled(7, after_s=SETTLE_S)
    voters = world.record.current
    fixed = world.listed & (world.drained | world.permanent)
    eligible = world.responding().keys() - world.drained - fixed
    if world.critical_zones(world.listed):
        for others in combinations(eligible, voters.n - len(fixed)):
            assert world.critical_zones(fixed.union(others)), "N6: a zone can end the quorum"


def set_reachable(world, zone, is_reachable):
    for machine in world.up:
        if machine.zone == zone:
            machine.side = 0 if is_reachable else 1


def zones_start_in_turn(rng):
    size = rng.randint(3, 7)
    world = World(rng, size, zones=rng.choices("aab", k=size), automatic=False)
    world.permanent = set(rng.sample(sorted(world.listed), rng.randint(0, 2)))
    world.drained = set(rng.sample(sorted(world.listed), rng.randint(0, 2)))
    for zone in sorted(rng.choices("bbccd", k=rng.randint(1, 5))):
        world.launch(zone=zone)
        world.run(rng.randint(0, 8))
    check_spread(world)


def zone_outages(rng):
    world = World(rng, 9, zones=rng.sample("abc" * 3, 9))
    for zone in rng.sample("abc", 2):
        check_spread(world)
        set_reachable(world, zone, False)
        world.run(rng.choice([5, 30]))
        set_reachable(world, zone, True)
    check_spread(world)


def flapping_zone(rng):
    world = World(rng, 9, zones="abc" * 3)
    epoch = world.record.epoch
    for _ in range(6):
        set_reachable(world, "c", False)
        world.check_quorum()
        world.run(rng.randint(10, 30))
        set_reachable(world, "c", True)
        world.run(rng.randint(1, 45))
    # Each change takes two epochs, and the zone has at most two voters to replace.
    assert world.record.epoch <= epoch + 4, "N2: the votes follow a flapping zone"
    check_spread(world)


def subnets_without_zones(rng):
    """Nobody passes --zone, but each zone has its own subnet."""
    zones = [zone for zone in "abc" for _ in range(rng.randint(3, 4))]
    world = World(rng, len(zones), zones=zones, shows_zones=False)
    for _ in range(4):
        assert not world.critical_zones(world.listed), "N6: a subnet can end the quorum"
        machine = world.machines[rng.choice(sorted(world.listed))]
        world.lose(machine)
        world.launch(zone=machine.zone)
        world.run(25)


def group_of_one(rng):
    world = World(rng, 1, min_votes=1, automatic=False)
    for _ in range(5):
        for _ in range(rng.randint(1, 4)):
            world.launch()
            world.run(rng.randint(1, 5))
        world.run(6)
        if len(world.up) > 2:
            assert len(world.listed) == min(len(world.up), SETTINGS.max_voters), "N7: the list does not grow"
        remaining = rng.randint(1, 2)
        while len(world.up) > remaining:
            leaving = rng.sample(world.up, rng.randint(1, len(world.up) - remaining))
            world.leave(leaving)
            assert not set(leaving) & set(world.up), "N7: a node cannot leave"
        assert len(world.listed) == 1, "N7: both of two nodes are needed"


SCENARIOS = (
    zones_start_in_turn,
    zone_outages,
    flapping_zone,
    subnets_without_zones,
    group_of_one,
)
