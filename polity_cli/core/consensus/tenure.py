"""Defines `Tenure`, the value stored in a role's register, and validates role names.

The chosen tenures of a role form a chain: vacant term 0, held term 1, vacant term 2, and so on. Each tenure
names the claim of its predecessor (`after`), so that a late operation can find out who had the previous term.
A tenure with a holder also carries the other fields of the vacancy that it fills. So a proposer that sees
only votes for the tenure can restore that vacancy exactly as it was decided.

A transfer skips a term: it fills a vacancy that never exists, like a recall and an election in one step.
Forgetting a role also skips a term, as if the role had been filled and emptied.
"""

from enum import Enum, auto
from typing import NamedTuple, override

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.names import invisible_in
from polity_cli.core.consensus.slot import NO_SLOT, is_after
from polity_cli.errors import BadInput

MAX_ROLE_BYTES = 128
MAX_SEATS = 64
MAX_NODE_BYTES = 128
MAX_TERM = 2**62
MAX_REASON_BYTES = 100

VOTER_LIST = ""
"""The name of the register that decides the membership records. No role can have this name."""

FORGOTTEN = bytes(4)
"""The prefix of the claim in the vacancy of a forgotten role."""
NO_CLAIM = bytes(ID_BYTES)
"""The claim of the vacancy at a horizon (`horizon.py`), which no operation made."""
LEASED = b"\xa7run"
"""The claim prefix of a tenure that expires with its lease, as for `polity run` without --keep."""
OTHER_USER = b"\xa7usr"
"""The claim prefix of a lock whose command runs as a user whose processes polity cannot stop."""
SURVIVORS = b"\xa7kil"
"""The claim prefix of a lock that a node keeps because processes of a killed run remain."""
MANUAL = b"\xa7man"
"""The claim prefix of a lock with --no-take-over."""
PINNED = b"\xa7pin"
"""The claim prefix of a work lock that pins the service to its node (`roles/run/pins.py`)."""
PINNED_IN_PAUSE = (PINNED + b"p", PINNED + b"P")
"""The claim prefixes of a disk pin, or the request for one, that has replaced a pause (`disk_pins.py`)."""
GRANTED = b"\xa7giv"
"""The claim prefix of a tenure that a test has given to a node, for any use (`testing/cluster.py`)."""
EXITED = b"\xa7ex"
"""The claim prefix of a vacancy after a command that exited by itself. The exit code follows it."""
_OLD_TERM_BYTES = 4
"""The claim of a holder that a rescue has carried over ends with this many bytes of its original term."""
PAUSED = "(paused)"
"""The holder of a paused role."""


class HolderKind(Enum):
    """What holds a role, as far as the mark in its claim shows.

    Decide by kind with these properties, or with a `match` that lists every kind and returns from each case.
    mypy then finds every decision that a new kind needs.
    """

    NONE = auto()
    """No node holds the role: it is vacant or paused."""
    LEASED = auto()
    NO_TAKE_OVER = auto()
    PINNED = auto()
    GRANTED = auto()
    UNMARKED = auto()
    """Any other holder, such as an elected node. `operations/holder_kinds.py` tells them apart."""

    @property
    def needs_process(self) -> bool:
        """True if the role is held for a process, which releases it when it ends."""
        match self:
            case HolderKind.LEASED | HolderKind.NO_TAKE_OVER:
                return True
            case HolderKind.NONE | HolderKind.PINNED | HolderKind.GRANTED | HolderKind.UNMARKED:
                return False

    @property
    def expires(self) -> bool:
        """True if another node may take the role over once the holder's lease has expired."""
        match self:
            case HolderKind.LEASED:
                return True
            case HolderKind.NO_TAKE_OVER:  # its command may outlive its lease
                return False
            case HolderKind.NONE | HolderKind.PINNED | HolderKind.GRANTED | HolderKind.UNMARKED:
                return False

    @property
    def forbids_take_over(self) -> bool:
        """True for a lock that only its own node or an operator may release, whatever its lease says."""
        return self.needs_process and not self.expires


_KINDS_BY_MARK = {
    LEASED: HolderKind.LEASED,
    **dict.fromkeys((OTHER_USER, SURVIVORS, MANUAL), HolderKind.NO_TAKE_OVER),
    PINNED: HolderKind.PINNED,
    GRANTED: HolderKind.GRANTED,
}


def kind_of_claim(claim: bytes) -> HolderKind:
    """Return the kind of the holder that has this claim. All marks have the same length."""
    return _KINDS_BY_MARK.get(claim[: len(LEASED)], HolderKind.UNMARKED)


class Tenure(NamedTuple):
    """A period in which one node holds a role, or the role is vacant.

    Attributes:
        term: The fencing token. It increases with each change of the role.
        holder: The name of the node, or None if the role is vacant.
        claim: The ID of the operation that created the tenure.
        after: The claim of the previous tenure. If there is a holder, the previous vacancy's `after` follows.
        released: True for a vacancy that the holder created after its commands had stopped, and for the
            tenure that fills such a vacancy.
        slot: The newest slot that the role has used. It can advance after the tenure is decided, just before
            its command starts.
        after_slot: The newest slot before this tenure.
    """

    term: int
    holder: str | None
    claim: bytes
    after: bytes = b""
    slot: str = NO_SLOT
    after_slot: str = NO_SLOT
    released: bool = False

    @property
    def kind(self) -> HolderKind:
        return HolderKind.NONE if self.holder in (None, PAUSED) else kind_of_claim(self.claim)

    @property
    def is_vacant(self) -> bool:
        return self.holder is None

    @property
    def is_paused(self) -> bool:
        return self.holder == PAUSED

    @property
    def stands_for_pause(self) -> bool:
        """True if the role is paused, or the request for a disk pin has replaced its pause."""
        return self.is_paused or (self.is_pinned and self.claim.startswith(PINNED_IN_PAUSE))

    @property
    def is_forgotten(self) -> bool:
        """True for the vacancy of a role that was forgotten, and that no node has held since."""
        return self.holder is None and self.claim.startswith(FORGOTTEN)

    @property
    def has_survivors(self) -> bool:
        """True for a lock that forbids a take-over because its run was killed."""
        return self.holder is not None and self.claim.startswith(SURVIVORS)

    @property
    def is_pinned(self) -> bool:
        """True for the work lock of a pinned service, and for a role's request for a disk pin."""
        return self.kind is HolderKind.PINNED

    @property
    def ends_pin(self) -> bool:
        """True for a work lock's tenure that was created by an unpin."""
        return self.is_transferred and self.after[ID_BYTES:].startswith(PINNED) and not self.is_pinned

    @property
    def exit_code(self) -> int | None:
        """The exit code of the last command, if this vacancy began because it exited by itself.

        Unlike a reason in the log, the code survives when the voters are replaced. A stored vacancy
        may have no code.
        """
        return self.claim[len(EXITED)] if self.holder is None and self.claim.startswith(EXITED) else None

    @property
    def has_used_slot(self) -> bool:
        """True if the holder has used a slot, which a run does just before it starts its command."""
        return self.holder is not None and self.slot != self.after_slot

    @property
    def is_transferred(self) -> bool:
        """True if a transfer began this tenure. The rest of `after` is then the previous holder's claim."""
        return self.holder is not None and self.claim_before == self.claim and not self.is_rescued

    @property
    def is_transferred_from_run(self) -> bool:
        """True if a transfer took the role from a holder that needed a process."""
        return self.is_transferred and kind_of_claim(self.after[ID_BYTES:]).needs_process

    @property
    def is_leaderless(self) -> bool:
        """True for the vacancy of an elected role. Unlike that of a lock or a job, it may be a problem."""
        was_run = (
            self.slot or self.released or kind_of_claim(self.after).expires or self.exit_code is not None
        )
        return self.is_vacant and not (was_run or self.is_unused)

    @property
    def is_unused(self) -> bool:
        """True if no node has held the role since it was forgotten, or ever."""
        return self.is_forgotten or not self.term

    @property
    def is_initial(self) -> bool:
        """True for the vacancy in which every new role starts. After a rescue, its term can be above 0."""
        return not self.term or self.claim == NO_CLAIM

    @property
    def is_rescued(self) -> bool:
        """True if a rescue has carried this holder over."""
        return self.holder is not None and self.after == self.claim

    def is_rescued_from(self, term: int) -> bool:
        """Return whether this continues the tenure that had `term` before one or more rescues."""
        return self.is_rescued and self.claim.endswith(_term_suffix(term))

    def filled_by(self, node: str, claim: bytes, slot: str = NO_SLOT) -> Tenure:
        """Return the tenure in which `node` fills this vacancy, optionally for a slot."""
        after = self.claim + self.after
        return Tenure(self.term + 1, node, claim, after, slot or self.slot, self.slot, self.released)

    def emptied(self, claim: bytes, *, released: bool = False, spares_slot: bool = False) -> Tenure:
        """Return the vacancy that follows this tenure. `spares_slot` frees the slot that it used."""
        slot = self.after_slot if spares_slot else self.slot
        return Tenure(self.term + 1, None, claim, self.claim, slot, released=released)

    def transferred(self, node: str, claim: bytes) -> Tenure:
        """Return the tenure two terms later, in which `node` holds the role with no vacancy in between."""
        return self.emptied(claim).filled_by(node, claim)

    def forgotten(self, claim: bytes) -> Tenure:
        """Return the vacancy two terms later that marks the role as forgotten."""
        return Tenure(self.term + 2, None, claim, claim, self.slot, released=self.released)

    def vacancy_before(self) -> Tenure:
        """Return the vacancy that this tenure fills."""
        after = self.after[ID_BYTES:]
        return Tenure(self.term - 1, None, self.claim_before, after, self.after_slot, released=self.released)

    @property
    def claim_before(self) -> bytes:
        """The claim of the previous tenure; empty for the first vacancy, or if it is not known."""
        return self.after[:ID_BYTES]

    def has_had(self, slot: str) -> bool:
        """Return whether this slot or a later one was already used. This is False for NO_SLOT."""
        return slot != NO_SLOT and not is_after(slot, self.slot)

    @override
    def __str__(self) -> str:
        return f"term {self.term} vacant" if self.holder is None else f"term {self.term} {self.holder}"


VACANT = Tenure(0, None, b"")
"""The tenure of a role that has never had an election."""


def marked_claim(claim: bytes, mark: bytes) -> bytes:
    """Turn a random claim into one that begins with `mark`."""
    return mark + claim[len(mark) :]


def exited_claim(claim: bytes, code: int) -> bytes:
    """Turn a random claim into the claim of the vacancy after a command that exited with this code."""
    return EXITED + bytes([code]) + claim[len(EXITED) + 1 :]


def rescued_claim(claim: bytes, old: Tenure) -> bytes:
    """Turn a claim into that of the tenure in which a rescue carries over the holder of `old`."""
    suffix = old.claim[-_OLD_TERM_BYTES:] if old.is_rescued else _term_suffix(old.term)
    return claim[:-_OLD_TERM_BYTES] + suffix


def _term_suffix(term: int) -> bytes:
    return term.to_bytes(ID_BYTES, signed=True)[-_OLD_TERM_BYTES:]


def check_name(name: str, what: str, max_bytes: int) -> str:
    """Return `name` unchanged, or raise BadInput, which says what is wrong with it."""
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise BadInput(
            f"the {what} is not valid UTF-8: {name!a}",
            hint="use a UTF-8 locale, or plain ASCII letters",
        ) from None
    if not size:
        raise BadInput(f"the {what} is empty", hint=f"use a name of 1 to {max_bytes} bytes, such as 'backup'")
    if size > max_bytes:
        raise BadInput(
            f"the {what} is {size} bytes long, but the maximum is {max_bytes}: {name[:40]!r}...",
            hint="choose a shorter name",
        )
    if any(c < " " or "\x7f" <= c <= "\x9f" for c in name):
        raise BadInput(
            f"the {what} contains a control character: {name!r}",
            hint="a name may contain letters, digits, punctuation and spaces, but no newlines or tabs",
        )
    if name != name.strip():
        which = invisible_in(name[0]) or invisible_in(name[-1])
        raise BadInput(
            f"the {what} begins or ends with whitespace{f', {which}' if which else ''}: {name!r}",
            hint="remove the leading or trailing whitespace",
        )
    return name


def check_role(name: str) -> str:
    """Return the role name unchanged, or raise BadInput if it is invalid."""
    return check_name(name, "role name", MAX_ROLE_BYTES)


def check_visible(name: str, what: str) -> str:
    """Return the name unchanged, or raise BadInput if it has invisible characters, as existing names may."""
    invisible = invisible_in(name)
    if invisible is not None:
        raise BadInput(
            f"the {what} contains a character that is invisible or looks like another, {invisible}: {name!a}",
            hint="type the name instead of pasting it",
        )
    return name


def usable_reason(reason: str, max_bytes: int = MAX_REASON_BYTES) -> str:
    """Shorten a reason to one line of at most `max_bytes`, so that no operation fails because of it."""
    line = " ".join("".join(c if c.isprintable() else " " for c in reason).split())
    if len(line.encode(errors="replace")) > max_bytes:
        line = line.encode(errors="replace")[: max_bytes - 3].decode(errors="ignore") + "..."
    return line.encode(errors="replace").decode()


def is_joint_epoch(epoch: int) -> bool:
    """Return whether the membership record of this epoch is a joint record."""
    return epoch > 0 and epoch % 2 == 0
