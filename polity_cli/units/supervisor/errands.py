"""Runs the errands that a decision wants, each in a thread, because voters may be slow."""

from collections.abc import Callable, Collection
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple

from polity_cli.system.stop import Stop
from polity_cli.units.supervisor.node import NodeParts
from polity_cli.units.supervisor.rules.decision import BackgroundTask


class Task(NamedTuple):
    """`work` should end soon after its stop is set. The loop's thread gives its result to `on_result`."""

    work: Callable[[Stop], Any]
    on_result: Callable[[Any], None] = lambda _: None


class _StartedTask(NamedTuple):
    task: Task
    stop: Stop
    result: Future[Any]


class BackgroundTasks:
    def __init__(self, node: NodeParts, task_of: Callable[[BackgroundTask], Task]) -> None:
        self._node = node
        self._task_of = task_of
        self._started: dict[BackgroundTask, _StartedTask] = {}

    @property
    def busy(self) -> tuple[BackgroundTask, ...]:
        """Those whose result is not collected yet, even if they are wanted no longer."""
        return tuple(self._started)

    def collect(self) -> None:
        """Take the results of the errands that have ended. Raises what an errand has raised."""
        for errand, started in list(self._started.items()):
            if started.result.done():
                del self._started[errand]
                started.task.on_result(started.result.result())

    def keep(self, wanted: Collection[BackgroundTask]) -> None:
        """Start the wanted errands that are not busy, and ask all others to end."""
        for errand, started in self._started.items():
            if errand not in wanted and not started.stop.is_set():
                started.stop.set()
        for errand in wanted:
            if errand not in self._started:
                task = self._task_of(errand)
                stop = Stop()
                result = self._node.in_background(errand.name.lower(), partial(task.work, stop))
                self._started[errand] = _StartedTask(task, stop, result)
