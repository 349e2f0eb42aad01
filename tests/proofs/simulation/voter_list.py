"""Simulates the policy for the voter list while nodes come and go.

Time advances in seconds. Each node has its own delayed view of Serf's members. A change takes two steps, and
the second needs a quorum of both lists. The checked properties are:

- N1: the quorum survives if each loss has waited for the readiness check or for `polity leave`.
- N2: the list settles, at the expected size and with the best possible fault tolerance.
- N3: a responding voter stays, unless it is leaving, the first list is trimmed, or fewer zones can then end
  the quorum. A drained voter that is gone stays for 15 minutes if another may still fail, and in a rolling
  reboot for ever.
- N4: the list never shrinks below three voters, or to a size at which every voter is needed. The exception to
  N3 and N4 is a single voter that remains when `polity leave` has waited for a spare in vain.
- N5: after a staged shutdown without spares, any quorum of the original voters can start the site.

`voter_placement.py` and `unable_voters.py` have more scenarios and properties.
"""

import random
from collections import Counter
from dataclasses import dataclass, field
from itertools import combinations

from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.voter_change import change_for
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.membership import policy, readiness
from polity_cli.core.membership.placement import NodePosition
from polity_cli.core.membership.policy import Absence, VoterFacts, failures_tolerated, next_change, nodes_of

SETTINGS = ReconcileSettings(leave_grace_s=200)
"""A shorter grace period saves simulated time. It is not marked as explicit."""


def permanent_policy(facts, settings):
    """A faulty policy, which treats every voter as permanent."""
    limits = {"left": settings.leave_grace_s, "failed": settings.strike_failed_after_s or float("inf")}
    gone = {node for node, absence in facts.absent.items() if absence.seconds >= limits[absence.status]}
    eligible = set(facts.candidates) - (facts.drained - nodes_of(facts.voters))
    answering = {node: voter for node, voter in facts.responding.items() if node in eligible}
    change = change_for(facts.voters, answering=answering, gone=frozenset(gone - facts.drained))
    change = change._replace(keeps_tolerance=True)
    return None if change.applied_to(facts.voters) == facts.voters else change


def with_facts(**changed):
    """Return a faulty policy, which gets these facts wrong."""
    return lambda facts, settings: next_change(facts._replace(**changed), settings)


@dataclass(eq=False)
class Machine:
    name: str
    voter: bytes
    zone: str
    address: int
    status: str = "alive"
    side: int = 0
    is_leaving: bool = False
    has_waited_for_spare: bool = False
    has_tag: bool = True
    last_seen: dict = field(default_factory=dict)
    """When this node last saw each other node, or first heard of it."""
    returned_at: dict = field(default_factory=dict)
    """When this node, as a voter, last saw each other node come back."""


class World:
    def __init__(self, rng, size, *, min_votes=2, automatic=True, zones=(), shows_zones=True):
        self.rng = rng
        self.now = 0
        self.machines = {}
        self.drained = set()
        self.rebooting = set()
        self.permanent = set()
        self._shows_zones = shows_zones
        self._automatic = automatic
        self._detection_s = rng.randint(1, 7)
        for number in range(size):
            self.launch(zone=zones[number] if zones else "")
        voters = [Enrolled(machine.voter, machine.name) for machine in self.up]
        self.record = first_record(b"a polity", voters, QuorumPercentage(0.5, min_votes))
        self.run(10)

    @property
    def up(self):
        return [machine for machine in self.machines.values() if machine.status == "alive"]

    @property
    def listed(self):
        return {entry.node for entry in self.record.voters}

    def launch(self, name=None, *, zone=""):
        name = name or f"i-{self.rng.getrandbits(32):08x}"
        voter = self.rng.randbytes(8)
        address = int.from_bytes(zone.encode() + voter[:1])  # each zone has a subnet
        self.machines[name] = Machine(name, voter, zone, address)

    def critical_zones(self, voters, positions=None):
        """Return the zones whose loss ends the quorum of these voters, in truth or by `positions`."""
        counts = Counter((positions or self.machines)[name].zone for name in voters)
        quorum = self.record.current.rule(len(voters))
        return {zone for zone, count in counts.items() if zone and len(voters) - count < quorum}

    def stop(self, machine):
        machine.status = self.rng.choice(["left", "failed"])

    def responding(self, side=0):
        return {machine.name: machine.voter for machine in self.up if machine.side == side}

    def is_ready(self):
        leaving = {machine.name for machine in self.up if machine.is_leaving}
        return not readiness.why_not_ready(self.record, self.responding(), leaving)

    def check_quorum(self):
        assert self.record.is_quorum(self.responding().values()), f"N1: no quorum at {self.now} s"

    def wait_until_ready(self):
        for _ in range(SETTINGS.leave_grace_s + 60):
            if self.is_ready():
                return
            self.run(1)
        raise AssertionError("N2: the cluster does not become ready")

    def lose(self, machine):
        self.wait_until_ready()
        self.run(self.rng.randint(0, 2))  # the list may change between the check and the loss
        self.stop(machine)
        self.check_quorum()

    def run(self, seconds):
        for _ in range(seconds):
            self.now += 1
            up = self.up
            listed = self.listed
            for machine in up:
                visible = [other.name for other in up if other.side == machine.side]
                for name in visible if machine.name in listed else ():
                    if self.now - machine.last_seen.get(name, self.now) > self._detection_s:
                        machine.returned_at[name] = self.now
                machine.last_seen.update(dict.fromkeys(visible, self.now))
            self.share_memory([machine for machine in up if machine.name in listed])
            if active := [machine for machine in up if machine.name in listed]:
                self._act(self.rng.choice(active))

    def share_memory(self, voters):
        """Let new voters learn from the others about voters that died before they started."""
        listed = self.listed
        for machine in voters:
            for name in listed - machine.last_seen.keys():
                if any(name in other.last_seen for other in voters if other.side == machine.side):
                    machine.last_seen[name] = self.now

    def _act(self, machine):
        responding = self.responding(machine.side)
        if not self.record.is_quorum(responding.values()):
            return
        if self.record.is_joint:
            self.record = self.record.completed()
            return
        facts = self._facts(machine, responding)
        change = self._decide(machine, facts)
        if change is None:
            return
        target = change.applied_to(facts.voters)
        assert failures_tolerated(target, responding) >= 0, "N1: the new list has no quorum"
        if not (target.n == 1 and machine.has_waited_for_spare):
            self._check_removals(machine, facts, target)
        assert (facts.voters.n, target.n) != (1, 2), "N7: a second voter was added"
        self.record = self.record.joint_with(target)

    def _decide(self, machine, facts):
        return policy.next_change(facts, SETTINGS)

    def _check_removals(self, machine, facts, target):
        removed = self.listed - nodes_of(target) - facts.leaving
        assert not removed & self.rebooting, "N3: a voter was removed in a rolling reboot"
        is_at_risk = failures_tolerated(facts.voters, facts.responding) == 0
        for name in removed & self.drained:
            assert name in facts.absent, "N3: a drained voter was removed"
            assert is_at_risk or facts.absent[name].seconds >= 900, "N3: a drained voter was removed early"
        assert not removed & self.permanent, "N3: a permanent voter was removed"
        if removed & facts.responding.keys() and not facts.may_trim:
            before = self.critical_zones(self.listed, facts.positions)
            after = self.critical_zones(nodes_of(target), facts.positions)
            assert after < before, "N3: a responding voter was removed"
        if target.n < facts.voters.n:
            assert target.n >= 3, "N4: fewer than three voters remain"
            assert target.may_fail, "N4: the new list needs every voter"

    def _position(self, machine):
        return NodePosition(machine.zone if self._shows_zones else "", machine.address)

    def _facts(self, observer, responding):
        absent = {}
        for name in self.listed:
            seconds = self.now - observer.last_seen.get(name, 0) - self._detection_s
            has_left = name in observer.last_seen and self.machines[name].status == "left"
            if seconds >= 0:
                absent[name] = Absence("left" if has_left else "failed", seconds)
        known = [self.machines[name] for name in observer.last_seen]
        return VoterFacts(
            self.record.current,
            responding,
            candidates=sorted(name for name in responding if self.machines[name].has_tag),
            absent=absent,
            replaceable=frozenset(machine.name for machine in known) - self.permanent,
            leaving=frozenset(machine.name for machine in known if machine.is_leaving),
            drained=frozenset(self.drained),
            rebooting=frozenset(self.rebooting),
            may_trim=self._automatic and self.record.epoch == 1,
            may_shrink_to_one=observer.has_waited_for_spare,
            positions={machine.name: self._position(machine) for machine in known},
            returned={name: self.now - at for name, at in observer.returned_at.items()},
        )

    def leave(self, machines):
        """Run `polity leave` on these nodes, and terminate each one as soon as its command succeeds."""
        starts = {machine: self.now + self.rng.randint(0, 3) for machine in machines}
        for _ in range(90):
            for machine in machines:
                machine.is_leaving |= self.now >= starts[machine]
                machine.has_waited_for_spare = self.now >= starts[machine] + 55
                if machine.is_leaving and machine.status == "alive" and machine.name not in self.listed:
                    if not machine.has_tag:
                        self.stop(machine)
                    machine.has_tag = False
            self.check_quorum()
            self.run(1)

    def check_settled(self, most=SETTINGS.max_voters, *, after_s=SETTINGS.leave_grace_s + 40):
        self.run(after_s)
        settled = self.record
        self.run(30)
        assert self.record == settled, "N2: the list keeps changing"
        assert not settled.is_joint, "N2: a change is stuck"
        assert settled.current.n <= most, "N2: the list is too long"
        usable = min(len(self.up), SETTINGS.max_voters)
        best = usable - settled.current.rule(usable)
        assert failures_tolerated(settled.current, self.responding()) >= best, "N2: too few voters may fail"


def refresh(rng):
    world = World(rng, rng.randint(3, 8))
    launches_first = rng.random() < 0.5
    if len(world.up) > 4:
        world.lose(rng.choice(world.up))  # without a spare, this voter stays on the list
    for _ in range(2):
        for machine in rng.sample(world.up, len(world.up)):
            if launches_first:
                world.launch()
            world.lose(machine)
            world.run(rng.randint(0, 20))
            if not launches_first:
                world.launch(rng.choice([None, machine.name]))
            world.run(1)
    world.check_settled(after_s=40)


def forgotten_voter(rng):
    """A drained voter is terminated, and outlasts every node that has seen its tags."""
    world = World(rng, 5)
    first, *others = world.up
    world.drained = world.rebooting = {first.name}
    world.lose(first)
    for machine in others:
        world.launch()
        world.lose(machine)
    world.drained = world.rebooting = set()
    world.launch()
    world.check_settled(after_s=40)


def terminated_while_drained(rng):
    """Termination hooks run out of time, so nobody undrains their nodes."""
    world = World(rng, rng.randint(3, 6))
    for _ in range(rng.randint(1, 3)):
        machine = world.machines[rng.choice(sorted(world.listed & world.responding().keys()))]
        world.drained.add(machine.name)
        world.lose(machine)
        if len(world.up) < 3 or rng.random() < 0.7:
            world.launch()
        world.run(1)
    world.check_settled(after_s=960 if len(world.up) > 4 else SETTINGS.leave_grace_s + 40)


def rolling_reboot(rng):
    world = World(rng, rng.randint(3, 6))
    for name in sorted(world.listed):
        world.drained = world.rebooting = {name}
        world.lose(world.machines[name])
        world.run(rng.randint(5, 40))
        world.machines[name].status = "alive"
    world.check_settled(after_s=10)


def scaling(rng):
    min_votes = rng.choice([2, 2, 3])
    world = World(rng, rng.randint(4, 12), min_votes=min_votes)
    for size in (rng.randint(5, 10), min_votes + 1, rng.randint(5, 10), 4):
        while len(world.up) < size:
            world.launch()
            world.run(rng.randint(1, 3))
        while len(world.up) > size:
            world.lose(rng.choice(world.up))
    world.lose(rng.choice(world.up))
    world.check_settled()


def flapping(rng):
    size = rng.randint(3, 7)
    world = World(rng, size, automatic=False)
    world.launch()
    for _ in range(8):
        machine = rng.choice(world.up)
        world.drained = {machine.name} if rng.random() < 0.3 else set()
        world.lose(machine)
        world.run(rng.randint(1, 30))
        machine.status = "alive"
        world.drained = set()
        world.run(1)
    world.check_settled(max(size, 5), after_s=40)


def partitions(rng):
    world = World(rng, rng.randint(3, 9))
    for _ in range(4):
        for machine in world.up:
            machine.side = rng.randint(0, 1)
        world.run(rng.choice([3, 15, 40, SETTINGS.leave_grace_s + 20]))
    for machine in world.up:
        machine.side = 0
    world.check_settled(after_s=40)


def simultaneous_leaves(rng):
    world = World(rng, rng.randint(3, 10))
    for _ in range(rng.randint(0, 2)):
        if world.is_ready():
            world.lose(rng.choice(world.up))
    world.leave(rng.sample(world.up, rng.randint(1, len(world.up))))
    while sum(not machine.is_leaving for machine in world.up) < 3:
        world.launch()
    world.leave([machine for machine in world.up if machine.is_leaving])
    assert not any(machine.is_leaving for machine in world.up), "N2: a node cannot leave"
    world.check_settled()


def staged_shutdown(rng):
    world = World(rng, rng.randint(3, 7), automatic=False)
    original = world.record.current
    for machine in rng.sample(world.up, original.n):
        world.stop(machine)
        world.run(rng.randint(0, 40))
    for first in combinations(original.voters, original.q):
        assert world.record.is_quorum({entry.voter for entry in first}), "N5: the site cannot start"
    for machine in world.machines.values():
        machine.status = "alive"
        world.run(rng.randint(1, 20))
    world.check_settled(7, after_s=40)


def chosen_list(rng):
    """The operator has chosen the voters, so the list is not trimmed."""
    size = rng.randint(6, 9)
    world = World(rng, size, automatic=False)
    world.run(60)
    assert len(world.listed) == size, "N3: a chosen list was trimmed"


SCENARIOS = (
    refresh,
    forgotten_voter,
    terminated_while_drained,
    rolling_reboot,
    scaling,
    flapping,
    partitions,
    simultaneous_leaves,
    staged_shutdown,
    chosen_list,
)


def simulate(scenario, seeds):
    for seed in seeds:
        try:
            scenario(random.Random(seed))
        except AssertionError as error:
            error.add_note(f"scenario {scenario.__name__}, seed {seed}")
            raise
