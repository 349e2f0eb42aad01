"""Runs collected tests in a forked process, so that neither a mutant nor a test affects the next one."""

import os
import signal
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import NamedTuple

import pytest
from _pytest.runner import runtestprotocol

STALL_S = 60.0
"""No quick test takes this long, unless it is blocked or the machine is overloaded."""

reached: set[tuple[str, int]] = set()
"""The traced statements that the current test has run."""


class Result(NamedTuple):
    outcome: str
    """Is "passed", "failed" or "stalled". A test also fails if it exceeds its CPU time, or crashes."""
    wall_s: float = STALL_S
    cpu_s: float = 0.0
    reached: frozenset[tuple[str, int]] = frozenset()


def run_tests(
    cpu_limits: dict[pytest.Item, float], prepare: Callable[[], None] = lambda: None
) -> list[Result]:
    """Calls `prepare` in a new process, and runs the tests there up to the first one that does not pass."""
    reader, writer = Pipe(duplex=False)
    with reader, tempfile.TemporaryDirectory(prefix="", ignore_cleanup_errors=True) as folder:
        pid = os.fork()
        if pid == 0:
            try:
                reader.close()
                os.setpgid(0, 0)
                os.environ["PYTEST_DEBUG_TEMPROOT"] = folder
                prepare()
                writer.send(None)
                _run(cpu_limits, writer)
            except BaseException:  # noqa: BLE001 - the child must never return into the parent's code
                writer.send(traceback.format_exc())
            finally:
                os._exit(0)
        writer.close()
        try:
            if error := reader.recv():
                raise RuntimeError(f"cannot prepare the tests:\n{error}")
            return _receive(reader, len(cpu_limits))
        finally:
            with suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


def _run(cpu_limits: dict[pytest.Item, float], writer: Connection) -> None:
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in (0, 1, 2):
        os.dup2(null, descriptor)
    for item, next_item in pairwise([*cpu_limits, None]):
        reached.clear()
        # SIGPROF stops an endless loop. Its timer counts CPU time, which other processes cannot use up.
        signal.setitimer(signal.ITIMER_PROF, cpu_limits[item])
        wall_s, cpu_s = time.monotonic(), time.process_time()
        if any(report.failed for report in runtestprotocol(item, log=False, nextitem=next_item)):
            item.session._setupstate.teardown_exact(None)
            writer.send(Result("failed", time.monotonic() - wall_s))
            return
        writer.send(
            Result("passed", time.monotonic() - wall_s, time.process_time() - cpu_s, frozenset(reached))
        )


def _receive(reader: Connection, count: int) -> list[Result]:
    results = []
    for _ in range(count):
        try:
            result = reader.recv() if reader.poll(STALL_S) else Result("stalled")
        except EOFError:
            result = None
        results.append(result if isinstance(result, Result) else Result("failed"))
        if results[-1].outcome != "passed":
            break
    return results
