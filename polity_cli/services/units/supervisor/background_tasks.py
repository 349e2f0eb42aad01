"""Runs the background tasks of a decision, each in its own thread because voters may be slow."""

from collections.abc import Callable, Collection
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple

from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import BackgroundTask
from polity_cli.system.stop import Stop


class Task(NamedTuple):
    """A function to run in the background, and a callback that gets its result in the main loop.

    `work` should return soon after its `Stop` is set.
    """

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
        """The tasks whose results have not been collected, including tasks that were asked to stop."""
        return tuple(self._started)

    def collect(self) -> None:
        """Pass the results of finished tasks to their callbacks. Re-raises a task's exception."""
        for kind, started in list(self._started.items()):
            if started.result.done():
                del self._started[kind]
                started.task.on_result(started.result.result())

    def keep(self, wanted: Collection[BackgroundTask]) -> None:
        """Start the wanted tasks that are not running, and ask all others to stop."""
        for kind, started in self._started.items():
            if kind not in wanted and not started.stop.is_set():
                started.stop.set()
        for kind in wanted:
            if kind not in self._started:
                task = self._task_of(kind)
                stop = Stop()
                result = self._node.in_background(kind.name.lower(), partial(task.work, stop))
                self._started[kind] = _StartedTask(task, stop, result)
