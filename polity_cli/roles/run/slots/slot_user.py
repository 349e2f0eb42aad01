"""Records which job used a slot. Two jobs that share a role also share its slots, so only the first runs.

A run appends its schedule and a digest of its command to the reason of its tenure, as in
`nightly [cron 0 3 * * *; command 5f1c]`. A stored reason may have no such note.
"""

import hashlib
import os
from typing import NamedTuple, override

from polity_cli.core.operations.user_reasons import JOB_NOTE, with_note, without_note
from polity_cli.errors import BadInput
from polity_cli.roles.run.slots.cron import times_of
from polity_cli.roles.run.spec import BlockSpec, CommandSpec, RunSpec, ServiceSpec, Slot

_MAX_SCHEDULE_LENGTH = 28
"""A longer schedule is recorded as `#` and a digest, which leaves room for the reason."""


class SlotUser(NamedTuple):
    """The identity of a job as recorded in the log. `line` is empty for --slot-id."""

    line: str
    command: str

    def has_times_of(self, line: str) -> bool:
        """Return whether `line` is the same schedule as this job's, regardless of spelling."""
        return _digest_of(self.line) == _digest_of(line)

    @override
    def __str__(self) -> str:
        is_readable = self.line and not self.line.startswith("#")
        return f"the cron line '{self.line}'" if is_readable else "another job"


def command_digest(work: CommandSpec | BlockSpec | ServiceSpec) -> str:
    """Return the digest of a command. Other work has the digest of an empty command."""
    argv = work.argv if isinstance(work, CommandSpec) else ()
    return hashlib.sha256(b"\0".join(map(os.fsencode, argv))).hexdigest()[:4]


def user_of(spec: RunSpec, slot: Slot) -> SlotUser:
    """Return the identity under which this job is recorded in the log."""
    line = " ".join(slot.line.split())
    return SlotUser(
        line if len(line) <= _MAX_SCHEDULE_LENGTH else _digest_of(line), command_digest(spec.work)
    )


def noted(spec: RunSpec, reason: str) -> str:
    """Return `reason`, followed by a note that identifies the job if it has a slot."""
    if not spec.slot:
        return reason
    user = user_of(spec, spec.slot)
    cron = f"cron {user.line}; " if user.line else ""
    return with_note(reason, f"{cron}command {user.command}")


def split_note(reason: str) -> tuple[str, SlotUser | None]:
    """Split a logged reason into its text and the job that its note identifies."""
    note = JOB_NOTE.search(reason)
    return without_note(reason), SlotUser(note[1] or "", note[2]) if note else None


def _digest_of(line: str) -> str:
    try:
        return "#" + hashlib.sha256(times_of(line).encode()).hexdigest()[:8]
    except BadInput:  # `line` is empty, or is already a digest.
        return line
