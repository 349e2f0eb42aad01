"""Voters of the first version, until they are upgraded.

They know no message about several roles and no horizon. They store a record's horizon all the same, as a part
of its tenure that means nothing to them, and find it there after the upgrade.
"""

from random import Random

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import on_entering
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.proofs.simulation.checker import Checker
from tests.proofs.simulation.random_schedule import FAULTS_WITH_CHANGES_S, MemoryLedgers, RandomSchedule
from tests.proofs.simulator.memory_ledger import MemoryLedger, MemoryTransaction
from tests.proofs.simulator.voter_lists import node_count, voter_id


class EarlierLedger(MemoryLedger):
    is_upgraded = False

    @property
    def _voter_list(self):
        """The register of the voter list, as far as it bears on roles."""
        return super()._voter_list if self.is_upgraded else m.Register()

    def has_promised(self, ballot):
        return self.is_upgraded and super().has_promised(ballot)

    def transaction(self, role):
        return super().transaction(role) if self.is_upgraded else _EarlierTransaction(self, role)


class _EarlierTransaction(MemoryTransaction):
    def save(self, register, reason=""):
        # Today's acceptor takes a stored horizon for confirmed when it accepts a joint record.
        is_voter_list = self._role == VOTER_LIST
        super().save(m.Register(*register[:3]) if is_voter_list else register, reason)

    def enter(self, me):
        if me != self.me:
            registers = self._ledger._registers
            self._entered = {role: on_entering(self.me, me.epoch, it) for role, it in registers.items()}
            self._has_changed, self.me = True, me


def answer(ledger, data, *reply_bytes):
    """`handler.answer`, as the version of this ledger's voter has it."""
    if getattr(ledger, "is_upgraded", True):
        return handler.answer(ledger, data, *reply_bytes)
    if codec.is_about_many(data):
        raise codec.Garbled("a message of a kind unknown here")
    message = codec.decode_message(data)
    reply = handler.handle(ledger, message)
    if isinstance(reply, m.State) and message.role == VOTER_LIST:
        reply = m.State(*reply[:4], *ledger.register(VOTER_LIST), reply.serial)
    return None if reply is None else codec.encode(reply)


def upgrade(checker: Checker, node: str) -> None:
    checker.net.ledger(node).is_upgraded = True
    checker.happened(node, "is upgraded")
    checker.check_all(node)


class MixedLedgers(MemoryLedgers):
    """The voters with these numbers are of the first version."""

    def __init__(self, *earlier: int) -> None:
        self._earlier = {voter_id(number) for number in earlier}

    def new(self, voter):
        return EarlierLedger(voter) if voter in self._earlier else MemoryLedger(voter)


def mixed_schedule(seed: int, shape: str) -> RandomSchedule:
    """A schedule in which some voters are of the first version. All are upgraded before its quiet phase.

    Until then most coordinators are those of commit 290e780.
    """
    rng = Random(seed)
    earlier = [number for number in range(node_count(shape)) if rng.random() < 0.3]
    schedule = RandomSchedule(seed, shape, MixedLedgers(*earlier), answer)
    schedule.raises = lambda: schedule.net.now_s < FAULTS_WITH_CHANGES_S and rng.random() < 0.7
    for number in earlier:
        at_s = FAULTS_WITH_CHANGES_S * rng.random()
        schedule.net.call_at(at_s, lambda node: upgrade(schedule.checker, node), f"n{number}")
    return schedule
