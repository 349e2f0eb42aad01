"""Validates and orders slots. A slot is an occasion, such as a cron time, for which a role is won only once.

A tenure carries the newest slot for which the role was ever filled, and so does a vacancy. A candidate wins
only if its slot comes after that newest slot. So each slot is used once, by the node that was decided first,
however short its tenure was and whatever the clocks show.

Slots are compared piece by piece, digits as numbers and everything else as text. `2026-W9` comes before
`2026-W48`, and `build-7` before `build-12`. A pre-release comes before its release: `v2.0.0-rc1`, `v2.0.0`.
"""

from itertools import groupby

from polity_cli.core.consensus.names import described
from polity_cli.errors import BadInput

MAX_SLOT_BYTES = 32
NO_SLOT = ""
"""The slot of a role that was filled without one. Every slot sorts after this value."""

_PLAIN = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._:+/@,=")

_PRE_RELEASES = frozenset(("alpha", "beta", "dev", "pre", "preview", "rc", "snapshot"))

_PRE_RELEASE, _END, _TEXT, _NUMBER = range(4)
"""The kinds of pieces, in sort order: the kind decides between slots whose earlier pieces are equal."""


def check_slot(slot: str) -> str:
    """Return the slot unchanged, or raise BadInput if it is invalid."""
    if not slot or len(slot) > MAX_SLOT_BYTES or not is_plain(slot):
        # Some dashes, digits and spaces look like their ASCII counterparts.
        wrong = next((described(c) for c in slot if not c.isascii()), "")
        raise BadInput(
            f"invalid slot ID: {slot[:40]!r}" + (f" has {wrong}" if wrong else ""),
            hint=f"use 1 to {MAX_SLOT_BYTES} letters, digits or the characters -._:+/@,= (for example "
            "2026-11-24); each ID must sort after the previous one, with digits compared as numbers",
        )
    if _has_year_last(slot):
        raise BadInput(
            f"the slot {slot} has its year at the end, so later dates would not sort after it",
            hint="write dates as 2026-11-30: `date +%F`",
        )
    return slot


def _has_year_last(slot: str) -> bool:
    """Return whether a slot starts with a date such as 30.11.2026, 12/31/2026 or 12/31/26 (`date +%D`)."""
    for separator in "./-":
        day, month, year = [*slot.split(separator, 2), "", ""][:3]
        is_date = all(0 < len(part) <= 2 and part.isdigit() for part in (day, month))
        if is_date and separator == "/" and int(day) <= 12 and len(year) == 2 and year.isdigit():
            return True
        if is_date and year[:2] in ("19", "20") and year[2:4].isdigit() and len(year[:4]) == 4:
            return not year[4:5].isdigit()
    return False


def is_plain(slot: str) -> bool:
    """Return whether all characters of the slot are allowed."""
    return _PLAIN.issuperset(slot)


def is_after(slot: str, other: str) -> bool:
    """Return whether `slot` comes after `other`. Of two different slots, one always comes after the other."""
    return order_of(slot) > order_of(other)


def order_of(slot: str) -> tuple[list[tuple[int, int, str]], str]:
    """Return the key by which slots are sorted."""
    return _pieces(slot), slot


def _pieces(slot: str) -> list[tuple[int, int, str]]:
    pieces: list[tuple[int, int, str]] = []
    for is_number, characters in groupby(slot, str.isdigit):
        text = "".join(characters)
        if is_number:
            pieces.append((_NUMBER, int(text), ""))
        elif pieces and text.strip("-._+").lower() in _PRE_RELEASES:
            pieces.append((_PRE_RELEASE, 0, text))
        else:
            pieces.append((_TEXT, 0, text))
    return [*pieces, (_END, 0, "")]
