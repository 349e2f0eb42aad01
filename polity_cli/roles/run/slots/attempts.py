"""Encodes retries in slot names. Attempt k is recorded as `SLOT+tryk`, and the first attempt as `SLOT`.

Each name sorts after the previous attempt and before the next slot (`core/consensus/slot.py`). The voters
allow each slot only once, so they also allow each attempt only once.
"""

import re

from polity_cli.core.consensus.slot import MAX_SLOT_BYTES
from polity_cli.errors import BadInput

MAX_JOB_RETRIES = 9
_LATER_ATTEMPT = re.compile(r"(.+)\+try([2-9]|[1-9][0-9]+)")


def attempt_slot(slot: str, attempt: int) -> str:
    """Return the slot that the voters record for this attempt. The first attempt has the number 1."""
    return slot if attempt == 1 else f"{slot}+try{attempt}"


def split_attempt(recorded: str) -> tuple[str, int]:
    """Return the slot and the number of the attempt, for a slot as the voters record it."""
    match = _LATER_ATTEMPT.fullmatch(recorded)
    if match is None:
        return recorded, 1
    return match[1], int(match[2])


def check_id_for_attempts(slot_id: str, option: str) -> None:
    """Raise BadInput unless the ID can have the several attempts that `option` asks for."""
    max_len = MAX_SLOT_BYTES - len(attempt_slot("", 1 + MAX_JOB_RETRIES))
    _, attempt = split_attempt(slot_id)
    # If the ID ended in a letter, its retries could sort after the next ID.
    if not slot_id[-1].isdigit() or len(slot_id) > max_len or attempt > 1:
        raise BadInput(
            f"the ID {slot_id} does not work with {option}",
            hint=f"use an ID of up to {max_len} characters that ends with a digit and does not contain +try, "
            "for example 2026-11-24 or build-7",
        )
