"""Stores the last part of each attempt's output on the node that ran it, and serves it to other nodes.

The directories belong to the user who added the job, so no other user can redirect root's writes. Each file
belongs to the user of `polity agent`, which serves it, unless the job's output is private.
"""

import os
import re
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.questions import Body, decode, encode
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.choice import find_job
from polity_cli.jobs.schedulers.names import OUTPUT_TOPIC
from polity_cli.jobs.schedulers.scheduler import Scheduler
from polity_cli.system import files
from polity_cli.system.clock import DAY_S, Deadline, time

TAIL_BYTES = 32 << 10
"""How much output is kept per attempt. It is small, because it shares a connection with lease heartbeats."""
KEPT_ATTEMPTS = 20
KEPT_FAILURES = 100
"""How many older attempts are kept, for a week, unless they have succeeded."""
_FAILURE_KEPT_S = 7 * DAY_S
_SUCCESS = ".done"
"""The suffix of an empty file that marks a success. An attempt that was killed could not mark its failure."""
_NO_JOURNAL = "in_crontab"
_SLOT = re.compile(r"\d[\w:+-]{0,40}", re.ASCII)


class OutputState(StrEnum):
    SHOWN = "shown"
    PRIVATE = "private"
    NOT_KEPT = "not_kept"
    NOT_ADDED = "not_added"
    UNREADABLE = "unreadable"
    NO_ANSWER = "no_answer"


class Output(NamedTuple):
    """The end of an attempt's output. `size` counts all bytes that the attempt has written."""

    state: OutputState
    tail: bytes = b""
    size: int = 0
    has_journal: bool = True
    """Whether the node's journal has the rest of the output."""
    needs_token: bool = False
    """Whether the output is PRIVATE only because Serf has no RPC token."""

    @property
    def text(self) -> str:
        return self.tail.decode(errors="backslashreplace")

    def body(self) -> Body:
        """Return the form for a file or for another node."""
        body = {"state": self.state, "tail": self.tail, "size": self.size, _NO_JOURNAL: not self.has_journal}
        return body | {"needs_token": True} if self.needs_token else body

    @staticmethod
    def of(body: Body | None) -> Output:
        """Read a saved file or another node's answer, either of which may be damaged."""
        match body:
            case {"state": str(state), "tail": bytes(tail), "size": int(size), **rest} if state in tuple(
                OutputState
            ):
                has_journal = rest.get(_NO_JOURNAL) is not True
                needs_token = rest.get("needs_token") is True
                size = max(size, len(tail))
                return Output(OutputState(state), tail[-TAIL_BYTES:], size, has_journal, needs_token)
        return Output(OutputState.UNREADABLE)


def save(scheduler: Scheduler, job: JobDefinition, state_dir: str, slot: str, tail: bytes, size: int) -> None:
    """Save an attempt's output, and delete the oldest files.

    `slot` includes the attempt number. Raises OSError.
    """
    if not scheduler.make_output_folder(job.role):
        return
    folder = Path(scheduler.output_folder(job.role))
    if not (folder / slot).exists():
        _make_room(folder)
    state = OutputState.PRIVATE if job.is_private else OutputState.SHOWN
    files.replace(str(folder / slot), encode(Output(state, tail, size, scheduler.has_journal).body()), 0o600)
    if not job.is_private:
        scheduler.give_to_agent(str(folder / slot), state_dir)


def _make_room(folder: Path) -> None:
    """Delete the output that is no longer kept once there is another attempt. Raises OSError."""
    names = set(os.listdir(folder))
    saved = [(os.path.getmtime(folder / name), name) for name in names if not name.endswith(_SUCCESS)]
    saved.sort(reverse=True)
    failures = [name for at, name in saved if name + _SUCCESS not in names and at > time() - _FAILURE_KEPT_S]
    kept = {*(name for _, name in saved[: KEPT_ATTEMPTS - 1]), *failures[:KEPT_FAILURES]}
    for name in names:
        if name.removesuffix(_SUCCESS) not in kept:
            (folder / name).unlink()


def mark_success(scheduler: Scheduler, role: str, slot: str) -> None:
    """Let later attempts evict the output of this one."""
    with suppress(OSError):
        Path(scheduler.output_folder(role), slot + _SUCCESS).touch()


def read(settings: Settings, role: str, slot: str, *, with_private: bool = False) -> Output:
    """Return what this node has kept of an attempt. Output that was private once stays private.

    Only a caller on this node passes `with_private`, and the files' permissions then decide. Without an RPC
    token, any local user of any node could be asking the agent, so it serves only a job's shared output.
    """
    found = find_job(role)
    if found is None or not found.job.belongs_to(settings):
        return Output(OutputState.NOT_ADDED)
    scheduler, job = found
    if job.is_private and not with_private:
        return Output(OutputState.PRIVATE)
    if not _SLOT.fullmatch(slot):
        return Output(OutputState.NOT_KEPT)
    try:
        output = Output.of(decode(Path(scheduler.output_folder(job.role), slot).read_bytes()))
    except FileNotFoundError:
        return Output(OutputState.NOT_KEPT, has_journal=scheduler.has_journal)
    except OSError:
        return Output(OutputState.UNREADABLE)
    if output.state is OutputState.PRIVATE:
        return output._replace(state=OutputState.SHOWN) if with_private else Output(OutputState.PRIVATE)
    if output.state is OutputState.SHOWN and not (with_private or settings.rpc_auth or job.shares_output):
        return Output(OutputState.PRIVATE, needs_token=True)
    return output


def fetch(
    session: Session, settings: Settings, node: str, role: str, slot: str, deadline: Deadline
) -> Output:
    """Get an attempt's output from its node. Raises SerfError.

    Local output is read directly if the file's permissions allow it, so no agent is needed.
    """
    output = Output(OutputState.NO_ANSWER)
    if node == session.node:
        output = read(settings, role, slot, with_private=True)
    if output.state is not OutputState.SHOWN:
        for _, answer in session.ask_agents([node], OUTPUT_TOPIC, {"role": role, "slot": slot}, deadline):
            output = Output.of(answer)
    return output
