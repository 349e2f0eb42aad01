"""Defines the signals that ask a process to stop, and lets long-running processes wait for them."""

import ctypes
import os
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from queue import SimpleQueue

from polity_cli.system.clock import SYSTEM
from polity_cli.system.process_exit import process_exit
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
"""The signals that ask a command to stop."""
SERVICE_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
"""The signals that ask the agent or the supervisor of a service to stop."""
TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
"""The stop signals that a terminal can send."""
SUSPEND_SIGNALS = (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
"""The signals with which a terminal suspends a job."""
SAME_REQUEST_S = 0.25
"""Identical signals within this time are one request: timeout(1) signals its child, and then its group."""
_WAKE_SIGNAL = signal.SIGURG
"""Ignored by default, so it is harmless if it is still pending when the process executes another program."""
_WAKE_AGAIN_S = 0.05
_SIGSET_BYTES = 128


class _MainThreadWaker:
    """Interrupts the main thread whenever any thread has received a signal.

    Linux may deliver a signal to any thread, but Python runs the handler only in the main thread, and does
    not wake it. Blocking signals in all other threads is no solution: their child processes inherit the mask.
    """

    def __init__(self) -> None:
        self._pid = 0
        self._is_awake = False

    def start(self) -> None:
        """Start the waker, once per process. Call this in the main thread."""
        if self._pid == os.getpid():
            return
        # A process that is out of threads or descriptors can still do its work, or report the shortage.
        with suppress(OSError, RuntimeError):
            reader, writer = os.pipe()
            os.set_blocking(writer, False)
            # The new thread inherits this mask, so it takes no signal away from sigwait(3).
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            try:
                start_thread("signal waker", self._run, reader, threading.get_ident())
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            signal.signal(_WAKE_SIGNAL, self._on_wake)
            signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
            self._pid = os.getpid()

    def _run(self, reader: int, main_thread: int) -> None:
        while numbers := os.read(reader, 256):
            self._is_awake = set(numbers) == {_WAKE_SIGNAL}
            # One attempt is not enough, because a signal just before a system call does not interrupt it.
            while not self._is_awake:
                signal.pthread_kill(main_thread, _WAKE_SIGNAL)
                SYSTEM.sleep(_WAKE_AGAIN_S)

    def _on_wake(self, *_: object) -> None:
        self._is_awake = True


wake_main_thread_on_signals = _MainThreadWaker().start


class SignalReader:
    """Receives signals together with their origin, which a Python handler does not learn. Raises OSError.

    `fd` is readable while one is pending. Ignored signals stay ignored. All other threads must block the
    signals (`threads.reserve_signals`), or the kernel calls the handler in one of them instead.
    """

    def __init__(self, numbers: Iterable[int]) -> None:
        self._numbers = {number for number in numbers if signal.getsignal(number) is not signal.SIG_IGN}
        libc = ctypes.CDLL(None, use_errno=True)
        sigset = ctypes.create_string_buffer(_SIGSET_BYTES)
        for number in self._numbers:
            libc.sigaddset(sigset, number)
        self.fd: int = libc.signalfd(-1, sigset, os.O_CLOEXEC)
        if self.fd < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        self._previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, self._numbers)

    def read(self) -> Iterator[signal.struct_siginfo]:
        """Yield the pending signals."""
        while received := signal.sigtimedwait(self._numbers, 0):
            yield received

    def close(self) -> None:
        """Leave the signals to their handlers again."""
        os.close(self.fd)
        signal.pthread_sigmask(signal.SIG_SETMASK, self._previous_mask)


def handle_stop_signals(
    handler: Callable[[int, object], object] | signal.Handlers, numbers: Iterable[int] = STOP_SIGNALS
) -> None:
    """Install a handler for each of the signals that is not ignored, as SIGHUP is under nohup(1)."""
    for number in numbers:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, handler)


def kill_children_on_fatal_signals() -> None:
    """Make the stop signals that have no handler kill the children of `process_exit` with this process."""
    for number in STOP_SIGNALS:
        if signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, process_exit.die_from)


def exit_on_second_signal(number: int, first: int, first_s: float) -> None:
    """Exit immediately, unless the signal belongs to the same request as `first`, which came at `first_s`.

    SIGHUP always does: when a terminal closes, both the shell and the kernel send it.
    """
    is_repeated = number == first and SYSTEM.monotonic() < first_s + SAME_REQUEST_S
    if number != signal.SIGHUP and not is_repeated:
        process_exit.exit(128 + number)


def on_stop_signal(stop: Callable[[int], object], *more: int) -> None:
    """Call `stop(number)` in a background thread for each SIGINT, SIGTERM and signal in `more`.

    Later signals wait until `stop` returns. An ignored signal stays ignored, unless it is in `more`.

    Python runs signal handlers in the main thread, between any two instructions. The main thread may be
    holding a lock just then, such as the lock of the `threading.Event` that it waits for, so a handler that
    sets the event would deadlock. Starting a thread takes locks too, but `SimpleQueue.put` is reentrant.
    """
    received: SimpleQueue[int] = SimpleQueue()

    def dispatch() -> None:
        while True:
            stop(received.get())

    def enqueue(number: int, _: object) -> None:
        received.put(number)

    wake_main_thread_on_signals()
    start_thread("stop-signals", dispatch)
    handle_stop_signals(enqueue, SERVICE_STOP_SIGNALS)
    for number in more:
        signal.signal(number, enqueue)


class StopSignal(Stop):
    """A `Stop` that any of the signals in `numbers` sets. `number` is 0 until a signal arrives.

    A second signal makes the process exit immediately.
    """

    def __init__(self, numbers: Iterable[int] = STOP_SIGNALS) -> None:
        super().__init__()
        self.number = 0
        self._signalled_s = 0.0
        wake_main_thread_on_signals()
        handle_stop_signals(self._handle, numbers)

    def _handle(self, number: int, _: object) -> None:
        process_exit.note_signal(number)
        if self.number:
            exit_on_second_signal(number, self.number, self._signalled_s)
            return
        self._signalled_s = SYSTEM.monotonic()
        self.number = number
        self.set()
