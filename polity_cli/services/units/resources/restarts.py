"""Counts local restarts for `--restarts`. The counts are kept in a file to survive a supervisor reload."""

import json
from collections import Counter
from contextlib import suppress
from typing import NamedTuple

from polity_cli.system import files
from polity_cli.system.clock import boottime_s

_WINDOW_S = 600.0


class _Restart(NamedTuple):
    unit: str
    at_s: float


class Restarts:
    """The restarts of the last ten minutes."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._all: list[_Restart] = []
        with suppress(OSError, ValueError, TypeError), open(path) as file:
            self._all = [_Restart(unit, float(at_s)) for unit, at_s in json.load(file)]

    def counts(self) -> Counter[str]:
        return Counter(restart.unit for restart in self._recent())

    def add(self, unit: str) -> None:
        self._save([*self._recent(), _Restart(unit, boottime_s())])

    def clear(self) -> None:
        if self._all:
            self._save([])

    def _recent(self) -> list[_Restart]:
        since_s = boottime_s() - _WINDOW_S
        return [restart for restart in self._all if restart.at_s > since_s]

    def _save(self, restarts: list[_Restart]) -> None:
        self._all = restarts
        with suppress(OSError):  # a full /run is no reason to move the service
            files.replace(self._path, json.dumps(restarts).encode(), 0o644)
