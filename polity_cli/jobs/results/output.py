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
from polity_cli.jobs.inventory import belongs_to
from polity_cli.jobs.schedulers.names import OUTPUT_TOPIC
from polity_cli.jobs.schedulers.stored import output_folder, stored_job
from polity_cli.system import files
from polity_cli.system.clock import Deadline

TAIL_BYTES = 32 << 10
"""How much output is kept per attempt. It is small, because it shares a connection with lease heartbeats."""
KEPT_ATTEMPTS = 20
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
    in_crontab: bool = False
    """Whether cron starts the job, so that no journal has the rest of the output."""

    @property
    def text(self) -> str:
        return self.tail.decode(errors="backslashreplace")

    @staticmethod
    def of(body: Body | None) -> Output:
        """Read a saved file or another node's answer, either of which may be damaged."""
        match body:
            case {"state": str(state), "tail": bytes(tail), "size": int(size), **rest} if state in tuple(
                OutputState
            ):
                in_crontab = rest.get("in_crontab") is True
                return Output(OutputState(state), tail[-TAIL_BYTES:], max(size, len(tail)), in_crontab)
        return Output(OutputState.UNREADABLE)


def save(job: JobDefinition, state_dir: str, slot: str, tail: bytes, size: int) -> None:
    """Save an attempt's output, and delete the oldest files.

    `slot` includes the attempt number. Raises OSError.
    """
    folder = Path(output_folder(job))
    if job.in_crontab and not folder.parent.exists():  # the job was removed during this run
        return
    for each in (folder,) if job.in_crontab else (folder.parent, folder):
        each.mkdir(exist_ok=True)
        each.chmod(0o755)  # whatever the job's umask
    others = [path for path in folder.iterdir() if path.name != slot]
    others.sort(key=os.path.getmtime, reverse=True)
    for old in others[KEPT_ATTEMPTS - 1 :]:
        old.unlink()
    output = Output(OutputState.PRIVATE if job.is_private else OutputState.SHOWN, tail, size, job.in_crontab)
    files.replace(str(folder / slot), encode(output._asdict()), 0o600)
    if not job.is_private and not job.in_crontab:
        with suppress(FileNotFoundError):
            os.chown(folder / slot, os.stat(state_dir).st_uid, -1)


def read(settings: Settings, role: str, slot: str, *, with_private: bool = False) -> Output:
    """Return what this node has kept of an attempt. Output that was private once stays private."""
    job = stored_job(role)
    if job is None or not belongs_to(job, settings):
        return Output(OutputState.NOT_ADDED)
    if job.is_private and not with_private:
        return Output(OutputState.PRIVATE)
    if not _SLOT.fullmatch(slot):
        return Output(OutputState.NOT_KEPT)
    try:
        output = Output.of(decode(Path(output_folder(job), slot).read_bytes()))
    except FileNotFoundError:
        return Output(OutputState.NOT_KEPT, in_crontab=job.in_crontab)
    except OSError:
        return Output(OutputState.UNREADABLE)
    if output.state is OutputState.PRIVATE:
        return output._replace(state=OutputState.SHOWN) if with_private else Output(OutputState.PRIVATE)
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
