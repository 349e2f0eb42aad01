"""The states of a case, and the properties of each answer that a command gives.

H1  Its term is above every term that an earlier cluster has reported.
H2  Within a cluster, terms never fall, and a term has one tenure.
H3  The role stays held, vacant or forgotten until a command changes that. This includes a rescue, if a
    survivor has accepted the latest tenure.
L1  A command that reaches a quorum ends with an answer.
"""

from functools import cache
from itertools import combinations, count
from typing import NamedTuple

import pytest

from polity_cli.core.consensus import group_rescue, proposer, reconfiguration, rescue, term_floor
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Order, Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.rescue import all_registers
from polity_cli.core.wire import voter_list_codec
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.ids import Randomness, claim_of
from tests.proofs.model.rescues.cases import Case, Change, RescueKind
from tests.proofs.model.rescues.voters import Disk, Disks, Network
from tests.proofs.model.search import Result, explore
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import POLITY, ROLE, voter_id

_NODES = (1, 2, 3, 4, 5)
_JUMP = 10
"""More terms than any case uses between two rescues, as the guarantee assumes."""
_CHANGING = (Verdict.WON, Verdict.RECALLED, Verdict.FORGOTTEN)


class World(NamedTuple):
    """n1 to n4 belong to the latest cluster. n5 never votes, and may have stayed in an earlier one."""

    disks: Disks
    kills_left: int
    next_command: int = 0
    earlier_term: int = -1
    """The highest term that an earlier cluster has reported."""
    latest: Tenure = VACANT
    """The latest tenure that any cluster has reported."""
    is_in_doubt: bool = False
    """Whether a killed command or a rescue may rightly have replaced `latest`."""

    @property
    def record(self) -> VoterList:
        return max(self.disks[:-1], key=lambda disk: disk.me.epoch).record


def check(case: Case) -> Result:
    with pytest.MonkeyPatch.context() as patch:
        if case.bug:
            case.bug(patch)
        return explore(RescueSpace(case), traced=True, pack=lambda world: world)


class RescueSpace:
    def __init__(self, case: Case) -> None:
        self._case = case
        self._network = Network()
        self._rescued = cache(self._rescue)

    def start(self) -> World:
        record = VoterList(POLITY, 1, (voter_set(1, 2, 3, rule=rescue.RESCUE_RULE),))
        return World(tuple(Disk.empty(number, record) for number in _NODES), self._case.kills)

    def steps(self, world: World):
        if world.next_command == len(self._case.commands):
            return ()
        command = self._case.commands[world.next_command]
        world = world._replace(next_command=world.next_command + 1)
        match command:
            case Purpose():
                return self._operations(world, command)
            case Change():
                return self._changes(world, command)
            case RescueKind():
                return self._rescues(world, command)

    def _rng(self, position: int) -> Randomness:
        """Later commands get lower IDs, so that they win no tie between rounds."""
        ids = (bytes((100 - position, number)) * 4 for number in count())
        return Randomness(ids, position * self._case.clock_rate)

    def _operations(self, world: World, purpose: Purpose):
        record = world.record
        order = Order(purpose, ROLE, f"client{world.next_command}", claim_of(world.next_command, purpose))
        for numbers in _reachable(record):
            name, rng = f"{purpose.value} with {numbers}", self._rng(world.next_command)
            local = world.disks[numbers[-1] - 1].open().register(ROLE)
            first = proposer.start(order, record, local=local, alive=None, now_s=0.0, rng=rng)
            last, disks, sent = self._network.run(proposer, first, rng, world.disks, numbers)
            if problem := _problem_with(last.outcome, world):
                violation = Violation(problem)
                violation.step = name
                raise violation
            yield from self._kills(world._replace(is_in_doubt=True), name, sent, numbers)
            is_in_doubt = world.is_in_doubt and last.outcome.verdict not in _CHANGING
            answered = world._replace(latest=last.outcome.tenure, is_in_doubt=is_in_doubt)
            if last.outcome.chosen:
                news = m.Announce(record.polity, record.epoch, ROLE, *last.outcome.chosen)
                yield from self._kills(answered, name, [(news, disks)], numbers)
                disks, _ = self._network.send(disks, news, numbers)
            yield f"{name}: term {answered.latest.term}", answered._replace(disks=disks)

    def _changes(self, world: World, change: Change):
        record, target = world.record, voter_set(*change.voters, rule=rescue.RESCUE_RULE)
        # A killed change may be completed instead, and needs its own new voters.
        proposed = [disk.open().all_records() for disk in world.disks[:-1]]
        known = [voter_list_codec.decode_record(data) for data in set().union(*proposed)]
        pending = [other for other in known if other.epoch > record.epoch]
        for numbers in _reachable(record if record.is_joint else record.joint_with(target), *pending):
            name, rng = f"change to {change.voters} with {numbers}", self._rng(world.next_command)
            first = reconfiguration.start(
                record,
                target,
                node="n1",
                alive=None,
                now_s=0.0,
                rng=rng,
                codec=voter_list_codec,
                message_bytes=self._case.message_bytes,
            )
            _, disks, sent = self._network.run(reconfiguration, first, rng, world.disks, numbers)
            yield from self._kills(world, name, sent, numbers)
            yield name, world._replace(disks=disks)

    def _kills(self, world: World, name: str, sent, numbers):
        """Kill a command when one of its messages has reached no voter, or a single one."""
        if not world.kills_left:
            return
        for message, before in sent:
            for reached in ((), *combinations(numbers, 1)):
                disks, _ = self._network.send(before, message, reached)
                after = world._replace(disks=disks, kills_left=world.kills_left - 1)
                yield f"{name}, killed when {type(message).__name__} has reached {reached}", after

    def _rescues(self, world: World, kind: RescueKind):
        record = world.record
        pairs = combinations(_NODES, 2) if kind is RescueKind.GROUP else ()
        for numbers in (*combinations(_NODES, 1), *pairs):
            survivors = tuple(world.disks[number - 1] for number in numbers)
            current = [disk for disk in survivors if disk.me.polity == record.polity]
            # The guarantee needs a survivor that knows the latest cluster.
            if not current or record.is_quorum([voter_id(number) for number in numbers]):
                continue
            is_known = any(
                dict(disk.registers).get(ROLE, m.Register()).tenure == world.latest for disk in current
            )
            after = world._replace(
                disks=self._rescued(world.next_command, survivors, kind),
                earlier_term=world.latest.term,
                is_in_doubt=world.is_in_doubt or not is_known,
            )
            name = f"{kind.value} from {numbers}"
            yield name, after
            is_last = RescueKind.GROUP not in self._case.commands[world.next_command :]
            if self._case.has_straggler and len(survivors) > 1 and not is_last:
                disks = (*after.disks[:-1], survivors[0])
                yield f"{name}, of which the first stays behind as n5", after._replace(disks=disks)

    def _rescue(self, position: int, survivors: Disks, kind: RescueKind) -> Disks:
        """Return the ledgers after a rescue. The rescuer becomes n1, and all others start empty."""
        rng = self._rng(position)
        registers = rescue.merged(all_registers(disk.open()) for disk in survivors)
        if kind is RescueKind.GROUP:
            answers = {str(n): group_rescue.Survivor(d.me.voter, d.record) for n, d in enumerate(survivors)}
            floor = group_rescue.highest_floor(group_rescue.Census(answers))
        else:
            floor = term_floor.floor_of(survivors[0].me.polity)
        new = rescue.rescue(
            registers,
            "n1",
            jump=_JUMP,
            floor=floor,
            is_group=kind is RescueKind.GROUP,
            rng=Randomness([voter_id(1), rng.id(), rng.id(), rng.id()], rng.rank),
            codec=voter_list_codec,
        )
        rescuer, *others = (Disk.empty(number, new.voter_list) for number in _NODES)
        return rescuer._replace(registers=new.registers), *others

    def check(self, world: World) -> None:
        """Do nothing, because the steps check each answer."""

    def check_reached(self, search) -> None:
        assert any(world.next_command == len(self._case.commands) for world in search.seen)

    def describe(self, path) -> tuple[str, ...]:
        return tuple(str(step) for _, step in path)

    def rename(self, text: str) -> str:
        return text


def _reachable(*records: VoterList) -> list[tuple[int, ...]]:
    """Return all voters of these records, and each quorum that lacks one of them."""
    voters = tuple(n for n in _NODES if any(record.node_of(voter_id(n)) for record in records))
    return [
        numbers
        for numbers in (voters, *combinations(voters, len(voters) - 1))
        if all(record.is_quorum([voter_id(n) for n in numbers]) for record in records)
    ]


def _problem_with(outcome: Outcome, world: World) -> str | None:
    tenure, latest = outcome.tenure, world.latest
    if tenure is None:
        return f"L1: the answer is {outcome.verdict.value}"
    if tenure.term <= world.earlier_term:
        return f"H1: term {tenure.term} follows term {world.earlier_term} of an earlier cluster"
    if tenure.term <= latest.term and tenure != latest:
        return f"H2: {tenure} follows {latest}"
    if world.is_in_doubt:
        return None
    if outcome.verdict in _CHANGING:
        is_expected = latest.is_vacant == (outcome.verdict is not Verdict.RECALLED)
    else:
        is_expected = (tenure.holder, tenure.is_unused) == (latest.holder, latest.is_unused)
    return None if is_expected else f"H3: {tenure} follows {latest}"
