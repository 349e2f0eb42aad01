"""Keeps the text of a user's `--reason` from being parsed as one of polity's own causes.

Both are stored in the same field of a role's log. Text that resembles a cause is therefore put in quotes
before it is stored, which also protects the nodes that run an older version.
"""

from polity_cli.consensus.tenure import usable_reason
from polity_cli.run.reasons import RESERVED_PREFIXES
from polity_cli.run.slots.slot_user import split_note


def user_reason(text: str) -> str:
    """Return the reason to store for a user's comment. Applying this twice changes nothing."""
    line = usable_reason(text)
    _, job = split_note(line)
    # A job appends a space and its note, which could complete a prefix.
    if f"{line} ".startswith(RESERVED_PREFIXES) or job is not None:
        return usable_reason(f'"{line}"')
    return line
