"""Runs programs in virtual time: each has its own thread, and only one thread runs at a time.

The shipped code blocks when it sleeps or waits for replies. Here its thread stops instead, and continues when
its turn comes in the queue of the `SimNet`. So one seed always gives the same order of events. A program can
be killed wherever it waits.
"""

import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.proofs.simulator.network import SimNet


class Gone(BaseException):
    """Unwinds the thread of a process that has exited or was killed."""


class Process(threading.Thread):
    """Starts `work` now. If `node` is paused, so is the process. It reads the clock of `home`, if that is
    another node."""

    def __init__(
        self,
        net: SimNet,
        name: str,
        node: str,
        work: Callable[[], object],
        when_over: Callable[[], object] = lambda: None,
        home: str = "",
    ) -> None:
        super().__init__(name=name, daemon=True)
        self.node = node
        self.home = home or node
        self.is_over = False
        self.threads: list[Process] = []
        """The threads that it has started. They are killed with it."""
        self._net = net
        self._work = work
        self._when_over = when_over
        self._turn = threading.Lock()
        self._back = threading.Lock()
        for baton in (self._turn, self._back):
            baton.acquire()  # a thread that waits for it continues when the other side releases it
        self._sleeps = 0
        self._is_killed = False
        self._error: BaseException | None = None
        net.call_at(net.now_s, lambda _: self._begin(), node=node)

    def sleep_until(self, until_s: float) -> None:
        """Sleep until this time, or until `wake` is called. Only the process itself may call this."""
        self._sleeps += 1
        self._net.call_at(until_s, self._alarm, self._sleeps, node=self.node)
        self._back.release()
        self._turn.acquire()
        self.check_alive()

    def check_alive(self) -> None:
        """Keep a killed process from cleaning up while its thread unwinds."""
        if self._is_killed:
            raise Gone

    def sleep(self, seconds: float) -> None:
        self.sleep_until(self._net.now_s + seconds)

    def wake(self) -> None:
        """End the sleep as soon as the running process waits."""
        self._net.call_at(self._net.now_s, self._alarm, self._sleeps, node=self.node)

    def kill(self) -> None:
        """Kill the process. Only the main thread may call this, while the process sleeps."""
        for thread in self.threads:
            thread.kill()
        if self.is_over:
            return
        self._is_killed = True
        if self.ident is None:
            self._end()
        else:
            self._go_on()

    def run(self) -> None:
        self._turn.acquire()
        try:
            self._work()
        except Gone:
            pass
        except BaseException as error:  # noqa: BLE001 - raised again in the main thread
            self._error = error
        self.is_over = True
        self._back.release()

    def _begin(self) -> None:
        if not self.is_over:
            self.start()
            self._go_on()

    def _alarm(self, sleep: int) -> None:
        if sleep == self._sleeps and not self.is_over:
            self._go_on()

    def _go_on(self) -> None:
        self._turn.release()
        self._back.acquire()
        if self._error is not None:
            raise self._error
        if self.is_over:
            self.join()
            self._end()

    def _end(self) -> None:
        self.is_over = True
        self._when_over()


def current() -> Process:
    """The process that runs now."""
    process = threading.current_thread()
    assert isinstance(process, Process)
    return process
