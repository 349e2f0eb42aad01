"""Scenarios in which live voters cannot vote, for the simulation in `voter_list.py`.

- N8: a spare replaces such a voter after two minutes, and no sooner. Without a spare, the list stays.
- N9: a node that fails again and again does not make its vote move back and forth.
"""

from polity_cli.core.membership import policy
from polity_cli.core.membership.policy import nodes_of
from polity_cli.core.membership.voter_health import CHECK_EVERY_S, NO_FINDINGS
from tests.proofs.simulation.voter_list import SETTINGS, World
from tests.proofs.simulation.voter_placement import check_spread

SWAP_S = 170
"""Two minutes, the checks before and after them, and the change."""


class FaultyWorld(World):
    def __init__(self, rng, size, **options):
        self.settings = SETTINGS
        self.broken_at = {}
        """The nodes whose agents do nothing, each with the time at which that began."""
        self.broken_link = set()
        self._health = {}
        self._checked_at = {}
        super().__init__(rng, size, **options)

    def some_voters(self, count):
        return self.rng.sample(sorted(self.listed), count)

    def disable(self, *names):
        self.broken_at |= dict.fromkeys(names, self.now)

    def responding(self, side=0):
        return {name: voter for name, voter in super().responding(side).items() if name not in self.broken_at}

    def run(self, seconds):
        for _ in range(seconds):
            for machine in self.up:
                is_due = (self.now + machine.address) % CHECK_EVERY_S == 0
                if is_due and machine.name not in self.broken_at:
                    self._check_voters(machine.name)
            super().run(1)

    def _reached_by(self, observer):
        responding = self.responding().items()
        return {name: voter for name, voter in responding if {observer, name} != self.broken_link}

    def _check_voters(self, observer):
        health = self._health.pop(observer, NO_FINDINGS)
        if observer in self.listed or health.probation:
            reached = self._reached_by(observer)
            self._health[observer] = health.after_check(
                {machine.name: machine.name in reached for machine in self.up},
                voters=self.listed,
                members=self.machines,
                elapsed_s=self.now - self._checked_at.get(observer, 0),
            )
        self._checked_at[observer] = self.now

    def _act(self, machine):
        if machine.name not in self.broken_at:
            super()._act(machine)

    def _facts(self, observer, responding):
        reached = self._reached_by(observer.name)
        reports = [self._health.get(name, NO_FINDINGS) for name in reached]
        facts = super()._facts(observer, reached)
        return facts._replace(
            unable=self._health.get(observer.name, NO_FINDINGS).unable,
            heard=frozenset(responding.keys() - reached.keys()),
            on_probation=frozenset(name for report in reports for name in report.on_probation(self.listed)),
        )

    def _decide(self, machine, facts):
        return policy.next_change(facts, self.settings)

    def _check_removals(self, machine, facts, target):
        super()._check_removals(machine, facts._replace(responding=self.responding()), target)
        for name in self.broken_at.keys() & (self.listed - nodes_of(target)):
            assert self.now - self.broken_at[name] >= 120, "N8: a voter was replaced early"
            assert target.n >= facts.voters.n, "N8: the list shrank"


def agents_die(rng):
    world = FaultyWorld(rng, rng.randint(7, 9))
    for name in world.some_voters(2):
        world.disable(name)
        world.run(rng.randint(0, 150))
    world.run(SWAP_S)
    assert world.listed.isdisjoint(world.broken_at), "N8: a voter was not replaced"


def no_spare(rng):
    world = FaultyWorld(rng, rng.randint(3, 5))
    world.disable(*world.some_voters(world.record.current.may_fail))
    world.run(SETTINGS.leave_grace_s + SWAP_S)
    for _ in world.broken_at:
        world.launch()
    world.run(30)
    assert world.listed.isdisjoint(world.broken_at), "N8: a new spare was not used"


def short_faults(rng):
    """Cron restarts an agent that keeps crashing."""
    world = FaultyWorld(rng, 6)
    (name,) = world.some_voters(1)
    for _ in range(4):
        world.disable(name)
        world.run(rng.randint(30, 115))
        world.broken_at.clear()
        world.run(rng.randint(15, 30))


def suspended_observer(rng):
    """An agent sees one short fault before it is suspended, and another afterwards."""
    world = FaultyWorld(rng, 6)
    observer, name = world.some_voters(2)
    world.disable(name)
    world.run(30)
    world.broken_at = {observer: world.now}
    world.run(100)
    world.broken_at = {name: world.now}
    world.run(45)


def broken_link(rng):
    world = FaultyWorld(rng, 6)
    world.broken_link = set(world.some_voters(2))
    world.run(SWAP_S)


def protected_voters(rng):
    world = FaultyWorld(rng, 7)
    drained, permanent = world.some_voters(2)
    world.drained, world.permanent = {drained}, {permanent}
    world.disable(drained, permanent)
    world.run(SWAP_S)


def explicit_setting(rng):
    world = FaultyWorld(rng, 6)
    limit_s = rng.choice([None, 5, 250])
    world.settings = SETTINGS._replace(strike_failed_after_s=limit_s, explicit={"strike_failed_after_s"})
    (name,) = world.some_voters(1)
    world.disable(name)
    world.run(240)
    assert (name in world.listed) == (limit_s != 5), "N8: the setting was ignored"
    world.run(60)
    assert (name in world.listed) == (limit_s is None), "N8: the setting was ignored"


def relapses(rng):
    """The only node of a zone fails repeatedly, and zone balancing wants it to vote."""
    world = FaultyWorld(rng, 6, zones="aaabbc")
    name = world.up[-1].name
    epoch = world.record.epoch
    for _ in range(3):
        world.disable(name)
        world.run(SWAP_S + rng.randint(0, 60))
        world.broken_at.clear()
        world.run(rng.randint(20, 120))
    # Each change takes two epochs.
    assert world.record.epoch == epoch + 2, "N9: the vote moves back and forth"
    world.run(900)
    check_spread(world)


SCENARIOS = (
    agents_die,
    no_spare,
    short_faults,
    suspended_observer,
    broken_link,
    protected_voters,
    explicit_setting,
    relapses,
)
