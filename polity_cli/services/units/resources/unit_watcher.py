"""Caches the states of a service's units, and runs `systemctl` only when they may have changed."""

import threading
from math import inf

from polity_cli.services.units.resources.resources import Resources
from polity_cli.services.units.resources.states import time_of
from polity_cli.system.clock import monotonic
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State
from polity_cli.system.systemd_signals import Listener, Signal, SignalKind

_SHORTEST_PAUSE_S = 0.02
_LONGEST_PAUSE_S = 2.0
"""The longest polling interval.

systemd sends no signals about addresses, containers, or the use of a disk in another namespace.
"""
_MAX_CACHE_AGE_S = 120.0
"""The age at which states are read again, in case a signal was lost."""


class UnitWatcher:
    """Caches unit states.

    Callers alternate between `look` and `wait`. If systemd's signals are unavailable, every poll queries
    systemd.
    """

    def __init__(self, resources: Resources, listener: Listener) -> None:
        self._resources = resources
        self._listener = listener
        self._read_lock = threading.Lock()
        self._states: dict[str, State] = {}
        self._valid_until_s = -inf
        self._changed_s = monotonic()
        self._woken = Stop()
        self._last_signals: dict[tuple[str, SignalKind], Signal] = {}
        self._self_stop_s: dict[str, float] = {}
        listener.subscribe(self._on_systemd_signal)

    def look(self) -> dict[str, State]:
        """Return the state of each unit. Raises Unfit."""
        with self._read_lock:
            is_valid = self._listener.is_connected and monotonic() < self._valid_until_s
            if self._woken.is_set() or not is_valid:
                self._read()
            return self._states

    def has_stopped_itself(self, name: str, state: State) -> bool:
        """Return whether a unit's latest stop began without a job, for example with STOPPING=1.

        Only the signal shows this. Afterwards, the unit looks the same as after `systemctl stop`.
        """
        changed_s = max(time_of(state, "ActiveExit"), time_of(state, "InactiveExit"))
        return self._self_stop_s.get(name, -inf) >= changed_s

    def wait(self, stop: Stop) -> None:
        """Sleep until a resource may have changed since the last poll, or until `stop` is set."""
        pause_s = _LONGEST_PAUSE_S if self._listener.is_connected else poll_interval_since(self._changed_s)
        Stop(stop, self._woken).wait(pause_s)

    def wake(self) -> None:
        """End the wait, and have the next poll ask systemd. Never blocks."""
        self._woken.set()

    def _read(self) -> None:
        # These come first, so that a signal during the call leads to another call.
        self._woken = Stop()
        self._valid_until_s = monotonic() + _MAX_CACHE_AGE_S
        try:
            states = self._resources.look()
        except BaseException:
            self._valid_until_s = -inf
            raise
        if states != self._states:
            self._changed_s = monotonic()
        self._states = states

    def _on_systemd_signal(self, signal: Signal) -> None:
        if not signal.unit:
            # Any job or reload may have bound a new follower to a resource. That can wait for the next poll.
            self._valid_until_s = -inf
            return
        if signal.unit not in self._resources.names:
            return
        # A daemon that updates its status line causes signals without any change of state.
        subject = (signal.unit, signal.kind)
        previous = self._last_signals.get(subject)
        if previous != signal:
            self._last_signals[subject] = signal
            begins_stop = signal.is_deactivating and not (previous and previous.is_deactivating)
            if begins_stop and signal.has_no_job:
                self._self_stop_s[signal.unit] = monotonic()
            self.wake()


def poll_interval_since(changed_s: float) -> float:
    """Return the polling interval, which is short after a change and grows while nothing changes."""
    quiet_s = monotonic() - changed_s
    return min(max(_SHORTEST_PAUSE_S, quiet_s / 10), _LONGEST_PAUSE_S)
