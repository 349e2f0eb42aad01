"""Uses the runtime files of Docker and Podman to avoid running their clients, which is expensive.

`Throttle` watches those files to decide when a container engine needs to be queried again.
`docker_processes` uses them to find the processes of containers without Docker's daemon.
"""

import os
import re
from collections.abc import Callable
from contextlib import suppress
from glob import glob
from math import inf

from polity_cli.services.units.resources import cgroup
from polity_cli.system.clock import monotonic, time

DOCKER = "docker.service"
_DOCKER_FOLDERS = ("/run/docker/runtime-runc/moby", "/run/containerd/io.containerd.runtime.v2.task/moby")
"""runc and containerd have an entry here for each container that Docker has started, named by its ID."""
_RUNTIME_PATHS = (*_DOCKER_FOLDERS, "/run/crun", "/run/runc", "/run/docker.pid")
"""One of these changes whenever a container or Docker's daemon starts or exits."""
_CONTAINER_ID = re.compile("[0-9a-f]{64}")
_MAX_CACHE_AGE_S = 120.0
"""The maximum age of a cached answer, in case a runtime keeps its files elsewhere or an engine hangs."""


class Throttle:
    """Decides when to query the engine: after each change of its runtime files, then at growing intervals.

    One query per change would not be enough, because an engine's answers lag behind its runtime.
    """

    def __init__(self) -> None:
        self._last_mtimes: dict[str, float] = {}
        self._valid_until_s = -inf

    def is_due(self) -> bool:
        """Return whether a query is due. It remains due until `note_answer` is called."""
        mtimes = _modification_times()
        if mtimes != self._last_mtimes:
            self._last_mtimes = mtimes
            self.expire()
        return monotonic() >= self._valid_until_s

    def note_answer(self) -> None:
        """Cache the engine's answer for as long as its runtime files have been unchanged, up to a limit."""
        ages_s = [abs(time() - changed_s) for changed_s in self._last_mtimes.values()]
        self._valid_until_s = monotonic() + min([*ages_s, _MAX_CACHE_AGE_S])

    def expire(self) -> None:
        """Make the next query due immediately."""
        self._valid_until_s = -inf

    def presence(self, query_engine: Callable[[], str], *, is_thorough: bool) -> str:
        """Return a description of the containers that are still running, or "" if there are none.

        `query_engine` provides that description. Only an empty one is cached, and a thorough check
        ignores the cache.
        """
        if not self.is_due() and not is_thorough:
            return ""
        self.expire()
        remaining = query_engine()
        if not remaining:
            self.note_answer()
        return remaining


def _modification_times() -> dict[str, float]:
    times = {}
    for path in _RUNTIME_PATHS:
        with suppress(OSError):
            times[path] = os.stat(path).st_mtime
    return times


def docker_processes() -> set[int]:
    """Return the processes of all Docker containers, even if the daemon is down."""
    ids = {*glob("*", root_dir=folder) for folder in _DOCKER_FOLDERS}
    root = cgroup.mount()
    if not ids or root is None:
        return set()
    groups = []
    for folder, _, _ in os.walk(root):
        if ids.intersection(_CONTAINER_ID.findall(os.path.basename(folder))):
            groups.append(folder.removeprefix(root))
    return cgroup.processes_in(groups) - {0}  # 0 stands for a process that this PID namespace cannot see
