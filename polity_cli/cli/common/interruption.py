"""Handles the signals that stop a command: SIGINT, SIGTERM, SIGHUP and SIGQUIT.

A command that has not yet sent a request to the cluster stops at once. Otherwise its operation finishes
first, so that the command can report whether the outcome is known.
"""

import signal
import sys
from functools import partial

from polity_cli.system.clock import SYSTEM
from polity_cli.system.process_exit import process_exit
from polity_cli.system.signals import exit_on_second_signal, handle_stop_signals
from polity_cli.system.stop import Stop

_GRACE_S = 2.0
"""How long an operation may continue after a signal.

An interrupted operation ends within 0.2 s, unless it is in a call to a Serf agent that hangs.
"""
_AFTER_DESTRUCTOR_S = 0.01
"""The delay before raising again, which is long enough to leave the destructor."""


class Interrupted(BaseException):
    """A signal arrived before the first request, or the operation did not finish in time after a signal."""


class Interruption(Stop):
    """A `Stop` that is set by the stop signals. `signal` is the first signal's number, or 0.

    A second signal exits the process at once. Signals that were ignored when the command started, as under
    nohup(1), stay ignored. The `harmless` signals are caught and have no effect.
    """

    def __init__(self, *harmless: int) -> None:
        super().__init__()
        self.signal = 0
        self._signalled_s = 0.0
        self.has_heard = False
        """Whether a signal has arrived, even one that `listen` ignores."""
        self._harmless = harmless
        self._has_sent_request = False
        self._is_repeatable = False
        self._ignores_signals = False

    def listen(self, *, has_asked: bool = False) -> None:
        """Install the signal handlers.

        `has_asked` means that requests have already been sent. Signals within the first second are then
        ignored, because they were meant for the step that has just finished, such as the command of `polity
        run`.
        """
        self._has_sent_request |= has_asked
        self._ignores_signals = has_asked
        for number in self._harmless:
            if signal.getsignal(number) is signal.SIG_DFL:
                signal.signal(number, lambda *_: None)
        handle_stop_signals(self._on_signal)
        signal.signal(signal.SIGALRM, self._on_alarm)
        signal.setitimer(signal.ITIMER_REAL, 1.0)

    def defer_signals(self) -> None:
        """Stop the timer. From now on requests may take effect, so a signal lets the operation finish."""
        stop_timer()
        self._has_sent_request = True
        self._ignores_signals = False

    def abort_on_signal(self) -> None:
        """Make a signal abort the command immediately. This is for commands that are safe to repeat.

        Ctrl-C also kills a child such as `systemctl`, which the command must not mistake for a failed step.
        """
        self._is_repeatable = True
        handle_stop_signals(self._on_signal)
        if self.signal:
            stop_timer()
            raise Interrupted

    def message(self) -> str:
        """Return the error message for a command that raised `Interrupted`."""
        if self._is_repeatable:
            return "interrupted; run the same command again to finish it"
        if self._has_sent_request:
            return "interrupted while waiting for the Serf agent; the operation may still take effect"
        return "interrupted; no request was sent"

    def _on_signal(self, number: int, _: object) -> None:
        self.has_heard = True
        process_exit.note_signal(number)
        if self._ignores_signals:
            return
        if self.signal:
            exit_on_second_signal(number, self.signal, self._signalled_s)
            return
        self._signalled_s = SYSTEM.monotonic()
        self.signal = number
        self.set()
        if self._is_repeatable or not self._has_sent_request:
            raise Interrupted
        signal.setitimer(signal.ITIMER_REAL, _GRACE_S)

    def _on_alarm(self, _: int, __: object) -> None:
        if self.signal:
            raise Interrupted
        self._ignores_signals = False


def reraise_dropped_interruptions() -> None:
    """Raise a signal's exception again if it has hit a destructor, where Python would print and drop it."""
    usual_hook = sys.unraisablehook

    def hook(unraisable: sys.UnraisableHookArgs) -> None:
        if not issubclass(unraisable.exc_type, KeyboardInterrupt | Interrupted):
            usual_hook(unraisable)
            return
        signal.signal(signal.SIGALRM, partial(_raise, unraisable.exc_type))
        signal.setitimer(signal.ITIMER_REAL, _AFTER_DESTRUCTOR_S)

    sys.unraisablehook = hook


def _raise(kind: type[BaseException], *_: object) -> None:
    raise kind


def stop_timer() -> None:
    signal.setitimer(signal.ITIMER_REAL, 0)
