"""Changes of the voters while more leases run than fit into one message, with the shipped coordinator.

Messages are lost, repeated and reordered, and the size limit changes at any time. Two coordinators may work
at once. In some schedules, an earlier change has left a shared lease, or a coordinator merges leases as
0.13.0 does.

    LP1 after the change, every quorum of the new voters covers every lease
    LP2 if a quorum of the old voters answers directly, the change adds no long shared lease
    LP3 a message with a shared lease also covers every command for as long as a heartbeat lease can last
    LP4 the change finishes
"""

from itertools import combinations
from random import Random
from typing import NamedTuple

from polity_cli.core.consensus import lease_list, reconfiguration
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.election.leases import lease_name
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.core.wire.frames import REPLY_BYTES
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.cluster import Cluster, voter_set
from tests.proofs.simulator.voter_lists import MAJORITY

SEEDS = range(40)
OLD = "n1", "n2", "n3"
SHORT_S = 60


class Letter(NamedTuple):
    """A query on its way to a node, or the node's reply on its way back."""

    coordinator: int
    node: str
    message: m.Message
    is_reply: bool = False


class Change:
    def __init__(self, seed):
        self.rng = rng = Random(seed)
        self.cluster = Cluster(6, seed=seed)
        self.cluster.bootstrap(3, MAJORITY)
        self.new = rng.choice([(4, 5, 6), (4, 5, 6), (1, 4, 5), (1, 2, 3, 4, 5)])
        self.by_serf = set(rng.sample(OLD, rng.choice([0, 1, 1, 2])))
        self.inherited_s = rng.choice([0, 0, 0, 30, 5000])
        self.has_older_coordinator = rng.random() < 0.15
        self.leases = self._give_leases()
        self.letters, self.changes = [], {}

    def _give_leases(self):
        """Store each lease on a quorum only, so that no list has them all."""
        rng = self.rng
        names = [lease_name(f"report-{number}") for number in range(rng.choice([9, 30]))]
        leases = [m.RunningLease(name, "n1", 1, rng.randrange(600, 86_400) * 1000) for name in names]
        lengths_s = 5, 20, 20, 55, 900, 80_000
        leases += (m.RunningLease(it * 100, "n2", 1, rng.choice(lengths_s) * 1000) for it in "abcdefgh")
        if self.inherited_s:
            leases.append(m.RunningLease(VOTER_LIST, "any", 0, self.inherited_s * 1000))
        for lease in leases:
            for node in rng.sample(OLD, 2):
                self.cluster.ledger(node).give_lease(
                    m.RenewMany(b"", self.cluster.record.polity, 1, (lease,))
                )
        return leases

    def run(self):
        """Deliver the messages in a random order, until a coordinator proposes the last record."""
        rng = self.rng
        for number in range(2 if self.has_older_coordinator else rng.choice([1, 1, 2])):
            step = reconfiguration.start(
                self.cluster.record,
                voter_set(*self.new, rule=MAJORITY),
                node=f"n{number + 1}",
                alive=None,
                now_s=0.0,
                rng=self.cluster.rng,
                codec=voter_list_codec,
                retry=True,
                message_bytes=rng.choice([0, codec.QUERY_BYTES, codec.QUERY_BYTES, REPLY_BYTES]),
            )
            self._take(number, step)
        for _ in range(5000):
            if any(it.phase is Phase.PREPARE and it.voter_list.is_joint for it in self.changes.values()):
                return
            number = rng.choice(list(self.changes))
            change = self.changes[number]
            if change.message_bytes and rng.random() < 0.1:
                size = rng.choice([codec.QUERY_BYTES] * 4 + [REPLY_BYTES])
                self.changes[number] = change._replace(message_bytes=size)
            self._advance(number)
        raise Violation(f"LP4: the change is stuck in {[it.phase for it in self.changes.values()]}")

    def _advance(self, number):
        rng, change = self.rng, self.changes[number]
        context = 0.0, self.cluster.rng
        letters = [letter for letter in self.letters if letter.coordinator == number]
        # Direct connections lose no list.
        is_reliable = change.phase is Phase.SURVEY
        if change.phase is Phase.DONE:
            del self.changes[number]
        elif not letters or (not is_reliable and rng.random() < 0.02):
            self._take(number, reconfiguration.wake(change, *context, None, voter_list_codec))
        else:
            letter = rng.choice(letters)
            if rng.random() < 0.9:
                self.letters.remove(letter)
            if not is_reliable and rng.random() < 0.15:
                return
            if letter.is_reply:
                step = reconfiguration.on_reply(
                    change, letter.node, letter.message, *context, voter_list_codec
                )
                self._take(number, step)
            else:
                self._answer(letter)

    def _answer(self, letter):
        size = codec.RESPONSE_BYTES if letter.node in self.by_serf else REPLY_BYTES
        data = handler.respond(self.cluster.ledger(letter.node), letter.message, b"", size)
        self.letters.append(letter._replace(message=codec.decode_reply(data, size), is_reply=True))

    def _take(self, number, step):
        change, send = step.state, step.send
        size = change.message_bytes or codec.QUERY_BYTES
        if self.has_older_coordinator and number == 1 and change.phase is Phase.LEASE and change.roles.leases:
            page = lease_list.LeasePage(lease_list.fitting(change.roles.leases, size))
            change = change.with_roles(lease_page=page)
            send = [it._replace(leases=page.sent) if isinstance(it, m.RenewMany) else it for it in send]
        self.changes[number] = change
        for message in send:
            if isinstance(message, m.RenewMany):
                self._check_message(message.leases)
            if len(codec.encode(message, most=REPLY_BYTES)) <= size:
                self.letters += (Letter(number, node, message) for node in self.cluster.voters())

    def _check_message(self, sent):
        left_ms = {lease.role: lease.left_ms for lease in sent}
        if VOTER_LIST not in left_ms:
            return
        for lease in lease_list.of_work(self.leases):
            if max(left_ms[VOTER_LIST], left_ms.get(lease.role, 0)) < min(lease.left_ms, SHORT_S * 1000):
                raise Violation(f"LP3: a shared lease of {left_ms[VOTER_LIST]} ms may cut {lease} short")

    def check(self):
        ledgers = [self.cluster.ledger(f"n{number}") for number in self.new]
        for lease in self.leases:
            for quorum in combinations(ledgers, len(ledgers) // 2 + 1):
                known = [ledger.lease(lease.role) for ledger in quorum]
                if (known_s := max(max(it.left_s, it.older_s) for it in known)) * 1000 < lease.left_ms:
                    raise Violation(f"LP1: a quorum of the new voters knows only {known_s} s of {lease}")
        shared_s = max(ledger.lease("poller").older_s for ledger in ledgers)
        may_merge = len(self.by_serf) > 1 or self.has_older_coordinator
        if shared_s > max(SHORT_S, self.inherited_s) and not may_merge:
            raise Violation(f"LP2: all roles have to wait {shared_s} s")


def simulate(seed):
    """Run one schedule. Raises Violation."""
    change = Change(seed)
    change.run()
    change.check()
