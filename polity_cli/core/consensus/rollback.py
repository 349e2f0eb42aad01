"""Detects voters whose ledger was rolled back: replaced by an old copy, a snapshot or an old volume.

Every ledger has a serial number, which grows by a random step in each transaction that changes the ledger.
Every reply shows that number. A reply proves a rollback if its serial number is lower than a number that the
same voter had shown *before the request was first sent*:

- A voter saves before it replies, so a serial number is on disk before any reply shows it. The number only
  grows.
- Each request has a random id, which its replies repeat. So a reply is made after its request, and must show
  at least the serial numbers that were shown before the request.

A voter that was never rolled back is therefore never refused, even if the network loses, duplicates, delays
or reorders messages. Replies to one request are not compared with each other, and replies to earlier requests
prove nothing. A serial number belongs to a voter's id *on one node*: a copy of the ledger on another node
says nothing about the original.

A rolled-back ledger continues to change, so its serial number may have caught up before the next request from
a node that saw the higher number. Therefore each request also carries the highest serial number that each
voter has shown, for as many voters as fit. A ledger keeps its latest serial numbers. Because the steps are
random, a rolled-back ledger does not reach the same numbers again. So a voter knows that it was rolled back
if a request carries a number above its own, or a number that is missing from the range that it keeps. The
voter saves that fact, and takes no further part in anything. This check is also safe for a voter that was
never rolled back: each number in a request was on that voter's disk before the request was sent.

A voter that was found rolled back is refused permanently, even once its serial number exceeds the known
number, because it cannot recover the promises that it has lost. Restoring the newer ledger does not help
either: the newer ledger lacks what the older ledger has promised meanwhile. The remedy is a new ledger, which
is a new voter.

A rollback is detected only if some node had seen a higher serial number.
"""

from collections.abc import Iterable, Iterator, Mapping

from polity_cli.core.consensus import messages
from polity_cli.core.consensus.ledger_advice import REPLACE_LEDGER
from polity_cli.core.consensus.messages import MAX_SERIAL, Refusal, Reply
from polity_cli.system.shell import shell_word

type Source = tuple[str, bytes]
"""A node's name, and the id of the voter on it."""

ROLLED_BACK = MAX_SERIAL + 1
"""Saved in place of the serial number of a rolled-back voter. It is higher than every serial number."""

SERIAL_ENTRY_BYTES = 16
NO_CHECK = b"no check".ljust(SERIAL_ENTRY_BYTES)
"""A special serial entry that keeps hooks from checking the voter list."""
_TAG_BYTES = 8
_PRIME = 2**61 - 1


def serial_entry(source: Source, serial: int) -> bytes:
    """Encode a serial number that a voter has shown, to be sent with a request."""
    return _tag(source) + serial.to_bytes(SERIAL_ENTRY_BYTES - _TAG_BYTES)


def serials_for(source: Source, serial_entries: bytes) -> Iterator[int]:
    """Yield the serial numbers in `serial_entries` that are meant for this voter."""
    tag = _tag(source)
    for at in range(0, len(serial_entries), SERIAL_ENTRY_BYTES):
        if serial_entries.startswith(tag, at):
            yield int.from_bytes(serial_entries[at + _TAG_BYTES : at + SERIAL_ENTRY_BYTES])


def _tag(source: Source) -> bytes:
    """Return a short hash of node and voter. It is part of the wire format, so it must not change."""
    node, voter = source
    return (int.from_bytes(voter + node.encode()) % _PRIME).to_bytes(_TAG_BYTES)


class RollbackDetector:
    """Tracks the serial numbers that voters have shown, starting with the `remembered` numbers.

    Not thread-safe. `found` maps each node whose voter was found rolled back to that voter's id.
    """

    def __init__(self, remembered: Mapping[Source, int]) -> None:
        self._remembered = remembered
        # Copied on each change, never changed in place, because `_before` keeps the older snapshots.
        self._known = dict(remembered)
        self._before: dict[bytes, dict[Source, int]] = {}
        self.found: dict[str, bytes] = {}

    def forget(self) -> None:
        """Expect no more replies to earlier requests."""
        self._before.clear()

    def asked(self, request: bytes) -> None:
        """Note that a request with this id is about to be sent, for the first time or again."""
        self._before.setdefault(request, self._known)

    def check(self, node: str, reply: Reply) -> bool:
        """Record a reply. Returns False if the reply must not count, because its ledger was rolled back."""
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
        """Return whether this voter is known to be rolled back."""
        return self._known.get((node, voter), 0) == ROLLED_BACK

    def serial_entries(self) -> list[bytes]:
        """Return an entry for each voter, with the highest serial number that it has reported."""
        return [serial_entry(s, serial) for s, serial in self._known.items() if 0 < serial < ROLLED_BACK]

    def new_serials(self) -> dict[Source, int]:
        """Return the serial numbers that are higher than the remembered numbers, and should be saved."""
        return {
            source: serial
            for source, serial in self._known.items()
            if serial > self._remembered.get(source, 0)
        }

    def _learn(self, source: Source, serial: int) -> None:
        if serial > self._known.get(source, 0):
            self._known = {**self._known, source: serial}


def rollback_advice(nodes: Iterable[str]) -> str:
    """Return the message that the ledgers of these nodes were rolled back, and what to do."""
    return ". ".join(rollback_problem(nodes))


def rollback_problem(nodes: Iterable[str]) -> tuple[str, str]:
    """Return the message and the hint of `rollback_advice` separately."""
    names = sorted(nodes)
    what = "its ledger was rolled back to an older state, so its vote does not count"
    if len(names) > 1:
        what = "their ledgers were rolled back to an older state, so their votes do not count"
    return (
        f"{', '.join(names)}: {what}",
        f"There, {REPLACE_LEDGER}. Then run `polity voters add {shell_word(*names)}`, unless "
        "`polity agent` has already added the new voter",
    )
