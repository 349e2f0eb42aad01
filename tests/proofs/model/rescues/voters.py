"""Runs the shipped state machines against ledgers that are immutable values."""

from collections import deque
from functools import cache
from typing import NamedTuple

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.core.wire import voter_list_codec
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import enter, entered_record, voter_id

_MOST_EVENTS = 200
"""Several times as many messages and timeouts as any command needs."""


class Disk(NamedTuple):
    """A ledger without its log and serial number, on which no vote depends."""

    me: VoterIdentity
    registers: tuple[tuple[str, m.Register], ...]
    pages: tuple

    @classmethod
    def of(cls, ledger: MemoryLedger) -> Disk:
        pages = sorted((digest, tuple(parts.items())) for digest, parts in ledger._pages.items())
        return cls(ledger.me()._replace(serial=0), tuple(sorted(ledger._registers.items())), tuple(pages))

    @classmethod
    @cache
    def empty(cls, number: int, record: VoterList) -> Disk:
        ledger = MemoryLedger(voter_id(number))
        enter(ledger, record)
        return cls.of(ledger)

    def open(self) -> MemoryLedger:
        ledger = MemoryLedger(self.me.voter)
        ledger._me = self.me
        ledger._registers = dict(self.registers)
        ledger._pages = {digest: dict(parts) for digest, parts in self.pages}
        return ledger

    @property
    def record(self) -> VoterList:
        return entered_record(self.open())


Disks = tuple[Disk, ...]
"""The ledgers of n1, n2 and so on."""


class Network:
    """Delivers messages. Each search needs its own, because an injected bug changes the cached replies."""

    def __init__(self) -> None:
        self._receive = cache(_receive)

    def send(self, disks: Disks, message: m.Message, numbers) -> tuple[Disks, list[tuple[str, m.Reply]]]:
        after, replies = list(disks), []
        for number in numbers:
            after[number - 1], reply = self._receive(disks[number - 1], type(message), message)
            replies.append((f"n{number}", reply))
        return tuple(after), replies

    def run(self, machine, step, rng, disks: Disks, numbers):
        """Return the machine's last state, the ledgers, and each message with the ledgers before it."""
        state, unsent, sent, now_s = step.state, deque(step.send), [], 0.0
        for _ in range(_MOST_EVENTS):
            if state.outcome is not None:
                return state, disks, sent
            if not unsent:
                now_s = state.wake_at_s
                state, messages, _ = machine.wake(state, now_s, rng, None, voter_list_codec)
                unsent += messages
                continue
            message = unsent.popleft()
            sent.append((message, disks))
            disks, replies = self.send(disks, message, numbers)
            for node, reply in replies:
                state, messages, _ = machine.on_reply(state, node, reply, now_s, rng, voter_list_codec)
                unsent += messages
        raise Violation(f"L1: a command that reaches the voters {numbers} never ends")


def _receive(disk: Disk, kind: type, message: m.Message) -> tuple[Disk, m.Reply | None]:
    """`kind` is for the cache, since messages of two kinds can be equal as tuples."""
    ledger = disk.open()
    reply = handler.handle(ledger, message)
    return Disk.of(ledger), reply
