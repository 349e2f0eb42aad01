"""Explores concurrent bootstraps, with the shipped state machine and voters.

A record is *chosen* once all of its voters have accepted it at one ballot.

    BS1  bootstraps with a common node never complete different records, and chosen records share no voter
    BS2  a node enters only a cluster whose record is chosen, and a voter of that record enters no other
    BS3  from any state, a bootstrap of all nodes finishes, with the record that may have been chosen if there
         is one. It stops if there are two, or if a node is dead
    BS4  a node that has accepted a chosen record can enter that cluster with a list that omits it

A prepare, an accept or a chosen record may arrive at any later time, repeatedly or never. That also covers a
bootstrap that is killed. The reply arrives at once, since a delay would only postpone the next request.
Proposed records are stored and fetched at once too, since that changes no register.
"""

from functools import cache
from itertools import combinations, count, permutations
from typing import NamedTuple

import pytest

from polity_cli.core.consensus import bootstrap, epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, first_record
from polity_cli.core.wire import voter_list_codec
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.bootstraps.cases import Case
from tests.proofs.model.ids import Randomness
from tests.proofs.model.interning import Interner
from tests.proofs.model.rescues.voters import Disk, Network
from tests.proofs.model.search import Result, explore
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import voter_id

_RULE = QuorumPercentage(0.5, 1)


class World(NamedTuple):
    """Machines, ledgers and messages are interned. A machine that has stopped is None."""

    ranks: tuple[int, ...]
    """The order of the bootstraps' ballots within a round. The first step chooses it."""
    machines: tuple[int | None, ...]
    disks: int
    sent: frozenset[int] = frozenset()
    votes: frozenset[tuple[int, int]] = frozenset()
    """Each accept that has ever succeeded, with the node."""


def check(case: Case) -> Result:
    with pytest.MonkeyPatch.context() as patch:
        if case.bug:
            case.bug(patch)
        return explore(BootstrapSpace(case), traced=True, pack=lambda world: world)


class BootstrapSpace:
    def __init__(self, case: Case) -> None:
        self._case = case
        self._nodes = sorted({node for view in case.views for node in view})
        self._network = Network()
        self._machines, self._disks, self._messages, self._replies = (Interner() for _ in range(4))
        self._records = {
            _polity(index): first_record(
                _polity(index), [Enrolled(voter_id(n), f"n{n}") for n in view], _RULE
            )
            for index, view in enumerate(case.views)
        }
        for name in (
            "_deliver",
            "_react",
            "_chosen",
            "_check_completed",
            "_check_ledgers",
            "_check_progress",
        ):
            setattr(self, name, cache(getattr(self, name)))

    def start(self) -> World:
        disks = tuple(Disk.of(MemoryLedger(voter_id(node))) for node in self._nodes)
        return World((), (None,) * len(self._case.views), self._disks(disks))

    def steps(self, world: World):
        if not world.ranks:
            for ranks in permutations(range(len(self._case.views))):
                yield f"the ballots have the order {ranks}", self._begin(world._replace(ranks=ranks))
        for number in sorted(world.sent):
            for node in self._recipients(number):
                yield (number, node), self._exchange(world, number, node)

    def _begin(self, world: World) -> World:
        for index, view in enumerate(self._case.views):
            rng = Randomness([_attempt(world.ranks[index], 0)])
            step = bootstrap.start(_names(view), _polity(index), _RULE, now_s=0.0, rng=rng)
            world = self._apply(world, index, *self._interned(index, step))
        return world

    def _recipients(self, number: int):
        index, _, message = self._messages.items[number]
        # Any node may fetch a chosen record.
        return self._nodes if self._case.is_overheard or _is_chosen(message) else self._case.views[index]

    def _exchange(self, world: World, number: int, node: int) -> World:
        index = self._messages.items[number][0]
        disks, reply, is_vote = self._deliver(world.disks, number, node)
        world = world._replace(disks=disks, votes=world.votes | {(number, node)} if is_vote else world.votes)
        if (machine := world.machines[index]) is None:
            return world
        return self._apply(world, index, *self._react(index, world.ranks[index], machine, node, reply))

    def _deliver(self, disks: int, number: int, node: int) -> tuple[int, int, bool]:
        _, kind, message = self._messages.items[number]
        after, [(_, reply)] = self._network.send(self._disks.items[disks], message, [node])
        is_vote = kind is m.Accept and isinstance(reply, m.State) and reply.accepted == message.ballot
        return self._disks(after), self._replies(reply._replace(serial=0)), is_vote

    def _react(self, index: int, rank: int, machine: int, node: int, reply: int):
        rules, state = bootstrap, self._machines.items[machine]
        rng = Randomness([_attempt(rank, state.roll_calls)])
        step = rules.on_reply(state, f"n{node}", self._replies.items[reply], 0.0, rng, voter_list_codec)
        if step.state.phase.name == "YIELD" and state.roll_calls < self._case.attempts:
            step = rules.wake(step.state, 0.0, rng)
        return self._interned(index, step)

    def _interned(self, index: int, step) -> tuple[int | None, list[int]]:
        has_stopped = step.state.phase.name in ("ENTER", "YIELD", "DONE")  # it sends nothing new
        numbers = [self._messages((index, type(message), message)) for message in step.send]
        return None if has_stopped else self._machines(step.state), numbers

    def _apply(self, world: World, index: int, machine: int | None, numbers: list[int]) -> World:
        world = world._replace(machines=(*world.machines[:index], machine, *world.machines[index + 1 :]))
        for number in numbers:
            _, kind, message = self._messages.items[number]
            if kind in (m.Prepare, m.Accept) or _is_chosen(message):
                world = world._replace(sent=world.sent | {number})
                continue
            for node in self._recipients(number):
                world = self._exchange(world, number, node)
        return world

    def check(self, world: World) -> None:
        self._check_completed(world.sent)
        self._check_ledgers(world.disks, self._chosen(world.votes))
        if self._case.checks_progress:
            self._check_progress(world.disks)

    def _check_completed(self, sent: frozenset[int]) -> None:
        messages = [self._messages.items[number] for number in sent]
        completed = {index: message.digest for index, _, message in messages if _is_chosen(message)}
        views = self._case.views
        for one, other in combinations(completed, 2):
            if completed[one] != completed[other] and set(views[one]) & set(views[other]):
                raise Violation(f"BS1: the bootstraps of {views[one]} and {views[other]} create two clusters")

    def _chosen(self, votes: frozenset[tuple[int, int]]) -> frozenset[bytes]:
        chosen = set()
        for number, _ in votes:
            cluster_id = self._messages.items[number][2].tenure.claim
            if all((number, node) in votes for node in self._voters(cluster_id)):
                chosen.add(cluster_id)
        for one, other in combinations(map(self._voters, chosen), 2):
            if one & other:
                raise Violation(f"BS1: the lists {one} and {other} are both chosen")
        return frozenset(chosen)

    def _voters(self, cluster_id: bytes) -> set[int]:
        return {node for node in self._nodes if self._records[cluster_id].node_of(voter_id(node))}

    def _check_ledgers(self, number: int, chosen: frozenset[bytes]) -> None:
        disks = self._disks.items[number]
        for node, disk in enumerate(disks, 1):
            allowed = {cluster_id for cluster_id in chosen if node in self._voters(cluster_id)} or chosen
            if disk.me.polity not in (m.NO_POLITY, *allowed):
                raise Violation(f"BS2: n{node} has entered {disk.me.polity}")
            for cluster_id in chosen if disk.me.polity == m.NO_POLITY else ():
                [(_, reply)] = self._network.send(disks, _later_list(cluster_id), [node])[1]
                if reply.polity not in (m.NO_POLITY, *allowed):
                    raise Violation(f"BS2: n{node} can enter a later list of {cluster_id}")
                if reply.polity != cluster_id and _accepted(disk) == cluster_id:
                    raise Violation(f"BS4: n{node} cannot enter a later list of {cluster_id}")

    def _check_progress(self, number: int) -> None:
        disks = self._disks.items[number]
        if any(disk.me.polity for disk in disks):
            return
        possible = [
            cluster_id
            for cluster_id in self._records
            if all(_accepted(disks[node - 1]) == cluster_id for node in self._voters(cluster_id))
        ]
        expected = m.NO_POLITY if len(possible) > 1 else [*possible, b"the last"][0]
        if (entered := self._bootstrap_alone(disks, self._nodes)) != {expected}:
            raise Violation(f"BS3: {possible} may be chosen, and the next bootstrap leads to {entered}")
        if self._bootstrap_alone(disks, self._nodes[:-1]) != {m.NO_POLITY}:
            raise Violation("BS3: a bootstrap finishes although a node is dead")

    def _bootstrap_alone(self, disks, alive) -> set[bytes]:
        """Return the clusters of the nodes after an undisturbed bootstrap of all of them."""
        rng = Randomness(_attempt(9, number) for number in count())
        state, unsent, _ = bootstrap.start(_names(self._nodes), b"the last", _RULE, now_s=0.0, rng=rng)
        while unsent:
            disks, replies = self._network.send(disks, unsent[0], alive)
            unsent = unsent[1:]
            for node, reply in replies:
                state, messages, _ = bootstrap.on_reply(state, node, reply, 0.0, rng, voter_list_codec)
                unsent += messages
            if state.phase is bootstrap.BootstrapPhase.YIELD:
                state, unsent, _ = bootstrap.wake(state, 0.0, rng)
        return {disk.me.polity for disk in disks}

    def check_reached(self, search) -> None:
        chosen = {cluster_id for world in search.seen for cluster_id in self._chosen(world.votes)}
        assert chosen == self._records.keys(), "each bootstrap must be able to win"

    def describe(self, path) -> tuple[str, ...]:
        return tuple(step if isinstance(step, str) else self._describe(*step) for _, step in path if step)

    def _describe(self, number: int, node: int) -> str:
        index, _, message = self._messages.items[number]
        return f"bootstrap {index} to n{node}: {message}"

    def rename(self, text: str) -> str:
        return text


def _polity(index: int) -> bytes:
    return b"polity-%d" % index


def _attempt(rank: int, number: int) -> bytes:
    return b"rank %d.%d" % (rank, number)


def _names(nodes) -> list[str]:
    return [f"n{node}" for node in nodes]


def _is_chosen(message: m.Query) -> bool:
    return isinstance(message, m.Offer) and message.chosen


def _accepted(disk: Disk) -> bytes:
    return dict(disk.registers).get(VOTER_LIST, m.Register()).tenure.claim


@cache
def _later_list(cluster_id: bytes) -> m.Offer:
    """Return the offer of a list that has none of the model's nodes."""
    record = VoterList(cluster_id, 3, (voter_set(9, rule=_RULE),))
    return epochs.offers(b"trimming", record, voter_list_codec, chosen=True)[0]
