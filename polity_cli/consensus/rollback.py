"""Detects voters whose ledger was rolled back: replaced by an old copy, a snapshot or an old volume.

Every ledger has a serial, which grows by a random step in each transaction that changes the ledger, and every
answer shows it. An answer proves that its ledger was rolled back if its serial is lower than one that the
same voter had shown *before the question was first sent*:

- A voter saves before it answers, so a serial is on its disk before any answer shows it. It only grows.
- Each question has a random id, which its answers repeat. So an answer is made after its question, and must
  show at least the serials that were shown before.

A voter that was never rolled back is therefore never refused, even if the network loses, duplicates, delays
or reorders messages. Answers to one question are not compared with each other, and answers to earlier
questions prove nothing. A serial belongs to a voter's id *on a node*: a copy of the ledger on another node
says nothing about the original.

A ledger that was rolled back continues to change. Its serial may be high again before the next question of a
node that knows better. Therefore each question also *reminds* voters of the highest serials that they have
shown, as many as there is room for. A ledger keeps its latest serials. As the steps are random, a ledger that
was rolled back does not reach the same serials again. If it is reminded of a serial above its own, or of a
missing one from the range that it keeps, the voter knows that it was rolled back. It saves that, and takes
part in nothing any more. A voter that was never rolled back is safe from this too, as each serial it is
reminded of was on its disk before the question was sent.

A voter that was found rolled back is refused for good, even when its serial exceeds the known one: it cannot
recover what it has forgotten. Putting the newer ledger back does not help either: it lacks what the older
one has promised meanwhile. The way out is a new ledger, which is another voter.

A rollback is only detected if somebody had seen a higher serial.
"""

from collections.abc import Iterable, Iterator, Mapping

from polity_cli.consensus import messages
from polity_cli.consensus.messages import MAX_SERIAL, Refusal, Reply

Source = tuple[str, bytes]
"""A node's name, and the id of the voter on it."""

ROLLED_BACK = MAX_SERIAL + 1
"""Saved in place of the serial of a voter that was rolled back. It is higher than every serial."""

SERIAL_ENTRY_BYTES = 16
NO_CHECK = b"no check".ljust(SERIAL_ENTRY_BYTES)
"""Sent among the reminders, it keeps hooks from checking the electorate. Earlier versions ignore it there."""
_TAG_BYTES = 8
_PRIME = 2**61 - 1


def serial_entry(source: Source, serial: int) -> bytes:
    """The bytes that remind a voter of a serial that it has shown."""
    return _tag(source) + serial.to_bytes(SERIAL_ENTRY_BYTES - _TAG_BYTES)


def serials_for(source: Source, serial_entries: bytes) -> Iterator[int]:
    """The serials in `serial_entries` that are meant for this voter."""
    tag = _tag(source)
    for at in range(0, len(serial_entries), SERIAL_ENTRY_BYTES):
        if serial_entries.startswith(tag, at):
            yield int.from_bytes(serial_entries[at + _TAG_BYTES : at + SERIAL_ENTRY_BYTES])


def _tag(source: Source) -> bytes:
    """A short hash of node and voter. `hashlib` has better ones, but takes the hook too long to import."""
    node, voter = source
    return (int.from_bytes(voter + node.encode()) % _PRIME).to_bytes(_TAG_BYTES)


class RollbackDetector:
    """Knows the serials that voters have shown, beginning with those `remembered` from earlier operations.

    Not to be shared between threads. `found` maps the nodes whose voters were found rolled back to the ids of
    these voters.
    """

    def __init__(self, remembered: Mapping[Source, int]) -> None:
        self._remembered = remembered
        # Replaced when a serial grows, and never changed in place, because `_before` refers to older
        # versions.
        self._known = dict(remembered)
        self._before: dict[bytes, dict[Source, int]] = {}
        self.found: dict[str, bytes] = {}

    def forget(self) -> None:
        """Expect no more answers to earlier questions."""
        self._before.clear()

    def asked(self, question: bytes) -> None:
        """Note that a question with this id is about to be sent, for the first time or again."""
        self._before.setdefault(question, self._known)

    def check(self, node: str, reply: Reply) -> bool:
        """Take an answer. False if its ledger was rolled back, so that the answer must not count."""
        source = (node, reply.voter)
        if (
            reply.serial < self._before.get(reply.attempt, {}).get(source, 0)
            or (isinstance(reply, Refusal) and reply.reason == messages.ROLLED_BACK)
            or self.has(*source)
        ):
            self.found[node] = reply.voter
            self._learn(source, ROLLED_BACK)
            return False
        self._learn(source, reply.serial)
        return True

    def has(self, node: str, voter: bytes) -> bool:
        """True if this voter is known to be rolled back."""
        return self._known.get((node, voter), 0) == ROLLED_BACK

    def serial_entries(self) -> list[bytes]:
        """A reminder for each voter, of the highest serial that it has shown."""
        return [serial_entry(s, serial) for s, serial in self._known.items() if 0 < serial < ROLLED_BACK]

    def new_serials(self) -> dict[Source, int]:
        """The serials that were not remembered before, to be saved."""
        return {
            source: serial
            for source, serial in self._known.items()
            if serial > self._remembered.get(source, 0)
        }

    def _learn(self, source: Source, serial: int) -> None:
        if serial > self._known.get(source, 0):
            self._known = {**self._known, source: serial}


def way_out(nodes: Iterable[str]) -> str:
    """The message that the ledgers of these nodes were rolled back, and what to do."""
    names = sorted(nodes)
    what = "its ledger was rolled back to an older state: its vote is refused"
    if len(names) > 1:
        what = "their ledgers were rolled back to older states: their votes are refused"
    return (
        f"{', '.join(names)}: {what}. Stop the voter there, move its ledger away and start it again: it "
        f"comes back as another voter, which `polity voters add {' '.join(names)}` enrols; agents do so by "
        "themselves"
    )
