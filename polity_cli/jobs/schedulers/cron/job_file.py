"""Stores a job that a user's crontab starts, in a directory of that user.

One private file has the arguments of `polity job supervise`, as a unit does, and the values of --env. Later
versions must be able to read it.
"""

import json
import os
from contextlib import suppress
from typing import NamedTuple

from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.names import DEFINITION_FILE, crontab_folder, crontab_root, name_of
from polity_cli.system.clock import time
from polity_cli.system.unit_files import read


class JobFile(NamedTuple):
    """The files of one job. `name` is from `name_of`. By default, they are this user's on this host."""

    name: str
    home: str = ""
    host: str = ""

    @staticmethod
    def of(role: str, home: str = "") -> JobFile:
        return JobFile(name_of(role), home)

    @property
    def folder(self) -> str:
        parent = f"{crontab_root(self.home)}/{self.host}" if self.host else crontab_folder(self.home)
        return f"{parent}/{self.name}"

    @property
    def path(self) -> str:
        return f"{self.folder}/{DEFINITION_FILE}"

    @property
    def output_folder(self) -> str:
        return f"{self.folder}/output"

    @property
    def removal_note(self) -> str:
        """The path of the job's arguments, from `Scheduler.remove` until `Scheduler.finish_removal`."""
        return f"{self.folder}/removing.json"

    def exists(self) -> bool:
        return os.path.exists(self.path)

    def definition(self) -> JobDefinition | None:
        """Read the job. Returns None if its file is missing, or not as polity wrote it."""
        with suppress(ValueError, LookupError, TypeError, AttributeError):
            stored = json.loads(read(self.path))
            if job := JobDefinition.of(stored["args"]):
                job = job.with_extra_args(stored.get("extra_args", ()))
                complete = job._replace(env=tuple(stored["env"]), identity=str(stored.get("id", "")))
                return complete if complete.env_names == job.env_names and not complete.lacks_values else None
        return None

    def removed_definition(self) -> JobDefinition | None:
        """Read the job whose removal was interrupted, if any."""
        with suppress(ValueError, TypeError, AttributeError):
            return JobDefinition.of(json.loads(read(self.removal_note)))
        return None

    def note_start(self) -> None:
        """Record that cron has started the job. The agent can then watch cron without asking it."""
        now_s = time()
        with suppress(OSError), open(f"{self.folder}/started", "a") as stamp:
            os.utime(stamp.fileno(), (now_s, now_s))  # a file server may have another clock

    def started_at(self) -> float:
        """Return the Unix time of the latest `note_start`, or 0."""
        with suppress(OSError):
            return os.path.getmtime(f"{self.folder}/started")
        return 0.0


def text_of(job: JobDefinition) -> str:
    """Return the text of `JobFile.path`."""
    optional = {"extra_args": job.extra_args(), "id": job.identity}
    stored = {"args": job.args(), "env": job.env} | {key: value for key, value in optional.items() if value}
    return json.dumps(stored, indent=1) + "\n"
