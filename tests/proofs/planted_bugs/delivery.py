"""Bugs outside the rules: in the request handler, the ledgers, the wire format, and where ids come from."""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

import pytest

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus import acceptor, ballot, proposer
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import CLASSIC, ZERO, Ballot
from polity_cli.core.consensus.describe import describe
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Order, Proposer, Purpose, Verdict
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.transport.direct import DirectNetwork
from polity_cli.core.voter import handler
from polity_cli.core.voter import ledger as ledger_module
from polity_cli.core.voter.ledger import Ledger, Transaction
from polity_cli.core.wire import codec
from polity_cli.errors import LedgerError
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Directed, RandomSchedules
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import random_schedule
from tests.proofs.simulation.checker import Checker
from tests.proofs.simulation.monitors import RoleMonitor, VoterListMonitor
from tests.proofs.simulator.memory_ledger import MemoryLedger, MemoryTransaction
from tests.proofs.simulator.network import Seeded, SimNet
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import POLITY, ROLE, THREE, enter, first_voter_list, voter_id

Patch = pytest.MonkeyPatch


# Scripts for bugs that random schedules do not find. Each prints what happens.


def _open(folder: Path) -> Ledger:
    return Ledger.open(str(folder / "ledger"), "n0", busy_timeout_s=0.05)


def _prepare(round: int) -> m.Prepare:
    return m.Prepare(b"%08d" % round, POLITY, 1, ROLE, Ballot(round, b"proposer"))


def _two_processes_answer_at_once(folder: Path) -> None:
    """An agent has read the ledger when a hook handles a higher ballot; then the agent saves."""
    agent = _open(folder)
    enter(agent, first_voter_list(THREE))
    hook = _open(folder)
    monitor = RoleMonitor(VoterListMonitor.of(THREE))
    with agent.transaction(ROLE) as turn:
        step = acceptor.receive(turn.me, turn.register, _prepare(5))
        print(f"the agent has read promised {turn.register.promised} and is about to save 5")
        try:
            answer = handler.handle(hook, _prepare(9))
        except LedgerError as error:
            print(f"the hook does not answer: {error}")
            return
        print(f"the hook answers: {describe(answer)}" if answer else "the hook does not answer")
        monitor.changed("n0", hook.view(ROLE)[1])
        turn.save(step.register)
    monitor.changed("n0", hook.view(ROLE)[1])


def _a_node_loses_its_ledger(folder: Path) -> None:
    """Raises Violation if the voter with the new ledger has the id of the one that promised."""
    monitors: dict[bytes, RoleMonitor] = {}
    for life in (1, 2):
        ledger = _open(folder)
        enter(ledger, first_voter_list(THREE))
        me = ledger.me().voter
        register = ledger.view(ROLE)[1]
        print(f"ledger {life}: voter {me.hex()}, promised {register.promised}")
        monitor = monitors.setdefault(me, RoleMonitor(VoterListMonitor.of(THREE)))
        monitor.changed("n0", register)
        handler.handle(ledger, _prepare(7))
        monitor.changed("n0", ledger.view(ROLE)[1])
        ledger.close()
        for file in folder.iterdir():
            file.unlink()


def _elect_beside_a_voter_that_refuses(_: Path) -> None:
    """n1 is down and n2 has entered no voter list: only n0's own voter can take part."""
    first = first_voter_list(THREE)
    checker = Checker(first, [THREE])
    checker.transcript = []
    monitor = checker.monitor(ROLE)
    net = checker.net = SimNet(handler.answer, seed=1, observer=checker)
    for number in THREE.numbers:
        ledger = MemoryLedger(voter_id(number))
        if number < 2:
            enter(ledger, first)
        net.add(f"n{number}", ledger)
        checker.check_all(f"n{number}")
    net.crash("n1")
    rng = Seeded(1)
    order = Order(Purpose.ELECT, ROLE, "n0", rng.id())
    outcome = run_operation(
        Broadcaster(net.port("n0"), rng=rng),
        order,
        first,
        local=Register(),
        deadline=Deadline(10),
    )
    print(*checker.transcript, outcome.verdict, sep="\n")
    assert outcome.verdict is Verdict.WON
    if outcome.chosen is None or not monitor.has_chosen(*outcome.chosen):
        raise Violation(f"S3: n0 calls chosen what is not: {outcome.tenure}")


# The request handler and the ledgers.


@bug(RandomSchedules("4"))
def a_voter_answers_before_it_saves(patch: Patch) -> None:
    """A promise is saved when the next message arrives, unless the process ends before that."""
    # By the ledger itself, not its address, which a ledger of the next schedule may have.
    unsaved: WeakKeyDictionary[Ledger, dict[str, m.Register]] = WeakKeyDictionary()
    shipped = handler.handle

    def handle(ledger: Ledger, message: m.Message) -> m.Reply | None:
        if not isinstance(message, m.Prepare | m.Accept | m.Stand):
            return shipped(ledger, message)
        with ledger.transaction(message.role) as turn:
            register = unsaved.get(ledger, {}).pop(message.role, turn.register)
            step = acceptor.receive(turn.me, register, message)
            turn.save(register)
        unsaved.setdefault(ledger, {})[message.role] = step.register
        return step.reply

    patch.setattr(handler, "handle", handle)


@bug(RandomSchedules("4"))
def only_what_was_accepted_is_saved(patch: Patch) -> None:
    """A promise alone is not saved."""
    shipped = MemoryTransaction.save

    def save(self: MemoryTransaction, register: m.Register, reason: str = "") -> None:
        if register.accepted != self.register.accepted:
            shipped(self, register)

    patch.setattr(MemoryTransaction, "save", save)


@bug(RandomSchedules("3", 40, sqlite=True))
def a_commit_waits_for_the_next_one(patch: Patch) -> None:
    """Two transactions share one sync, so the first answer is sent before its change is on the disk."""
    shipped = Transaction.__enter__

    def enter(self: Transaction) -> Transaction:
        if self._db._connection.in_transaction:
            self._db._connection.execute("COMMIT")
        return shipped(self)

    def leave(self: Transaction, kind: Any, error: Any, trace: Any) -> None:
        if kind is not None:
            self._db.roll_back()

    patch.setattr(Transaction, "__enter__", enter)
    patch.setattr(Transaction, "__exit__", leave)


@bug(Directed(_two_processes_answer_at_once))
def a_transaction_takes_no_lock(patch: Patch) -> None:
    """Each statement commits by itself, so another process can write in between."""

    def enter(self: Transaction) -> Transaction:
        self.me, self.register, self.promised = ledger_module._view(self._db, self._role)
        return self

    patch.setattr(Transaction, "__enter__", enter)
    patch.setattr(Transaction, "__exit__", lambda self, kind, error, trace: None)


@bug(RandomSchedules("4"))
def a_role_is_known_by_its_first_word(patch: Patch) -> None:
    view, transaction = MemoryLedger.view, MemoryLedger.transaction
    patch.setattr(MemoryLedger, "view", lambda self, role: view(self, role.split(" ")[0]))
    patch.setattr(MemoryLedger, "transaction", lambda self, role: transaction(self, role.split(" ")[0]))


@bug(RandomSchedules("4"), RandomSchedules("3-replaced", 200))
def a_voter_that_lost_its_ledger_has_its_old_id(patch: Patch) -> None:
    """The new ledger of a node gives its voter the old id."""
    patch.setattr(random_schedule, "replacement_id", voter_id)


@bug(Directed(_a_node_loses_its_ledger))
def a_voter_id_comes_from_the_name_of_its_node(patch: Patch) -> None:
    replace_source(patch, random_bytes=lambda size: b"node one"[:size])


def _read_fields(
    patch: Patch, shipped: Callable[[object], object], other: Callable[[object], object]
) -> None:
    """Replace the function that reads one kind of field."""
    shapes = {
        kind: (shape, tuple(other if check is shipped else check for check in checks))
        for kind, (shape, checks) in codec._MESSAGE_FORMATS.items()
    }
    patch.setattr(codec, "_MESSAGE_FORMATS", shapes)


@bug(RandomSchedules("4"))
def a_fast_ballot_travels_as_a_classic_one(patch: Patch) -> None:
    shipped = codec._ballot

    def classic(value: object) -> Ballot:
        return shipped(value)._replace(kind=CLASSIC)

    _read_fields(patch, shipped, classic)


@bug(RandomSchedules("4"))
def the_tenure_before_is_not_sent(patch: Patch) -> None:
    shipped = codec._tenure

    def tenure(value: object) -> Tenure:
        return shipped(value)._replace(after=b"")

    _read_fields(patch, shipped, tenure)


@bug(RandomSchedules("4"))
def a_replacement_counts_as_the_voter_of_its_node(patch: Patch) -> None:
    """Any answer from a node counts as one of the voter that is enrolled there."""
    shipped = codec.decode_reply

    def decode_reply(data: bytes, *most: int) -> m.Reply:
        reply = shipped(data, *most)
        for number in range(5):
            if reply.voter == b"other%03d" % number:
                return reply._replace(voter=voter_id(number))
        return reply

    patch.setattr(codec, "decode_reply", decode_reply)


@bug(RandomSchedules("3"))
def an_agent_makes_serf_superfluous(patch: Patch) -> None:
    """Processes beside an agent never reach voters that have none."""
    patch.setattr(DirectNetwork, "_ask_by_serf", lambda *_: None)


@bug(RandomSchedules("3"), RandomSchedules("3-others", 600))
def one_wrong_clock_uses_up_the_rounds(patch: Patch) -> None:
    """The time of day may raise a ballot as far as one message may raise a voter: the next one is too far."""
    patch.setattr(ballot, "MAX_TIME_ROUND", 2**42)
    patch.setattr(acceptor, "MAX_JUMP", 2**42)


@bug(Directed(_elect_beside_a_voter_that_refuses))
def a_refusal_counts_as_agreement(patch: Patch) -> None:
    """Any answer of a voter counts as a promise or an acceptance."""
    shipped = proposer.on_reply

    def on_reply(
        c: Proposer, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
    ) -> Step[Proposer]:
        if isinstance(reply, m.Refusal):
            accepted = (c.ballot, c.proposal) if c.phase is OperationPhase.ACCEPT else (ZERO, VACANT)
            reply = m.State(
                reply.attempt,
                reply.voter,
                c.voter_list.polity,
                c.voter_list.epoch,
                c.ballot,
                accepted[0],
                accepted[1] or VACANT,
                ZERO,
                VACANT,
            )
        return shipped(c, node, reply, now_s, rng, codec)

    patch.setattr(proposer, "on_reply", on_reply)
