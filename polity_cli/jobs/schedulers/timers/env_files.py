"""Stores the values of a job's --env variables, which may be passwords, where only root can read them.

Every user can read a unit and its command line, so the unit has only the names, and the number of an *env
file*. New values get a new number. A run therefore never combines the command of one definition with the
values of another, even if `polity job add` was interrupted.

An agent that does not run as root cannot read the values. For its report, it owns a file with their hashes.
"""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from glob import glob
from typing import NamedTuple

from polity_cli.jobs.definitions.env_hashes import hashes_of
from polity_cli.jobs.schedulers.names import UNIT_PREFIX
from polity_cli.system import systemd
from polity_cli.system.unit_files import read


class EnvFile(NamedTuple):
    """The env file with this `number` of the job whose units have this `name`. systemd ignores it."""

    name: str
    number: int

    @property
    def path(self) -> str:
        return f"{systemd.FOLDER}/{UNIT_PREFIX}{self.name}.env-{self.number}"

    @property
    def hashes_path(self) -> str:
        return f"{self.path}.hashes"

    def files(self, assignments: Sequence[str]) -> dict[str, str]:
        """Return the contents of the env file and its hashes, by path. NUL ends each entry, as in environ."""
        entries = {self.path: assignments, self.hashes_path: hashes_of(assignments)}
        return {path: "".join(f"{entry}\0" for entry in listed) for path, listed in entries.items()}

    def assignments(self) -> tuple[str, ...]:
        """Return each variable as NAME=VALUE, or () if the file cannot be read."""
        return _entries_in(self.path)

    def hashes(self) -> tuple[str, ...]:
        """Return the stored result of `hashes_of`, or () if the file cannot be read."""
        return _entries_in(self.hashes_path)

    def give_hashes_to_agent(self, state_dir: str) -> None:
        """Let the owner of the agent's `state_dir` read the hashes."""
        with suppress(OSError):  # the agent may not have been set up yet
            os.chown(self.hashes_path, os.stat(state_dir).st_uid, -1)


def installed_paths(name: str) -> list[str]:
    """Return the paths of all env files and hashes of the job whose units have this name."""
    start = f"{systemd.FOLDER}/{UNIT_PREFIX}{name}.env-"
    paths = sorted(glob(f"{start}*"))
    return [path for path in paths if re.fullmatch(r"\d+(\.hashes)?(\.new)?", path.removeprefix(start))]


def _entries_in(path: str) -> tuple[str, ...]:
    return tuple(read(path).split("\0")[:-1])
