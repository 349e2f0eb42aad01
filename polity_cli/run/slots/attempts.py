"""The names of a slot's attempts. The voters know attempt k as the slot `SLOT+tryk`, and the first as SLOT.

Each name sorts after the one before, and before the next slot (`consensus/slot.py`). So the voters, which use
each slot once, allow each attempt once.
"""

import re

_LATER_ATTEMPT = re.compile(r"(.+)\+try([2-9]|[1-9][0-9]+)")


def attempt_slot(slot: str, attempt: int) -> str:
    """Return the slot that the voters record for this attempt. The first attempt has the number 1."""
    return slot if attempt == 1 else f"{slot}+try{attempt}"


def split_attempt(recorded: str) -> tuple[str, int]:
    """Return the slot and the number of the attempt, for a slot as the voters record it."""
    found = _LATER_ATTEMPT.fullmatch(recorded)
    if found is None:
        return recorded, 1
    return found[1], int(found[2])
