"""Signals that ask a command to end: SIGINT, SIGTERM, SIGHUP and SIGQUIT.

A command that has not sent a request to the cluster yet ends at once. Later the operation ends first, so that
the command can say whether the outcome is known.
"""

import os
import signal
from collections.abc import Callable

from polity_cli.system.signals import STOP_SIGNALS

# How long an interrupted operation may take to end. It checks for signals about five times a second, so only
# an agent that hangs makes it exceed this.
_GRACE_S = 2.0


class Interrupted(BaseException):
    """A signal ended the command where it could not wait for an outcome."""


class Interruption:
    """Handles the signals that ask for the end: `signal` is the first one received, or 0.

    A second signal ends the process at once. Signals that were ignored when the command started, as nohup(1)
    does it, stay ignored. The `harmless` signals mean nothing to the command and must not end it.
    """

    def __init__(self, *harmless: int) -> None:
        self.signal = 0
        self._harmless = harmless
        self._has_asked = False
        self._on_slow: Callable[[], None] | None = None
        self._ignores = False

    def listen(self, on_slow: Callable[[], None], *, has_asked: bool = False) -> None:
        """Install the signal handlers. Calls `on_slow` after a second, unless `note_requests` comes first.

        `on_slow` runs in a signal handler, so it may only write. `has_asked` says that requests were sent
        before. Signals within the first second are then ignored: they were meant for a step that has just
        ended, such as the command of `polity run`.
        """
        self._on_slow = on_slow
        self._has_asked |= has_asked
        self._ignores = has_asked
        for number in self._harmless:
            if signal.getsignal(number) is signal.SIG_DFL:
                signal.signal(number, lambda *_: None)
        handle_stop_signals(self._signalled)
        signal.signal(signal.SIGALRM, self._alarmed)
        signal.setitimer(signal.ITIMER_REAL, 1.0)

    def note_requests(self) -> None:
        """Stop the timer, and let the operation end first after a signal, because it may take effect."""
        stop_timer()
        self._has_asked, self._ignores = True, False

    def message(self) -> str:
        """The error message for a command that raised `Interrupted`."""
        if self._has_asked:
            return "interrupted while the Serf agent hangs; the operation may take effect"
        return "interrupted; no request was sent"

    def _signalled(self, number: int, _: object) -> None:
        if self._ignores:
            return
        if self.signal:
            os._exit(128 + number)
        self.signal = number
        if not self._has_asked:
            raise Interrupted
        signal.setitimer(signal.ITIMER_REAL, _GRACE_S)

    def _alarmed(self, _: int, __: object) -> None:
        if self.signal:
            raise Interrupted
        self._ignores = False
        if self._on_slow is not None:
            self._on_slow()


def stop_timer() -> None:
    signal.setitimer(signal.ITIMER_REAL, 0)


def handle_stop_signals(handler: Callable[[int, object], None]) -> None:
    """Install a handler for the signals that ask for the end, except for those that are ignored."""
    for number in STOP_SIGNALS:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, handler)
