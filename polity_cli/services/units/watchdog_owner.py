"""Runs the only process that opens the watchdog device: `polity service own-watchdog`.

Each running service with `--fence watchdog` has a *claim*: a file in /run with the time until which the
device may be fed. The device is armed while any claim exists, and is fed while none has expired. Claims
survive the exit of supervisors and of this process, which never accesses a disk while a claim exists.

Opening the device also feeds it. A restarted process therefore opens it only if feeding is allowed, so that
restarts cannot postpone a reset.
"""

import ctypes
import json
import os
import select
import socket
from collections.abc import Callable
from contextlib import suppress
from glob import glob
from typing import NamedTuple, NoReturn

from polity_cli.core.config.environment import config_paths
from polity_cli.core.config.merge import merge_files
from polity_cli.errors import BadConfiguration
from polity_cli.services.units.fences import watchdog_devices
from polity_cli.services.units.fences.watchdog_devices import Candidate, Device, read
from polity_cli.system import files, systemd
from polity_cli.system.clock import boottime_s
from polity_cli.version import __version__

FOLDER = "/run/polity-watchdog"
SOCKET = f"{FOLDER}/socket"
_LAST_DEVICE = f"{FOLDER}/device"
_FEED_INTERVAL_S = 0.1
"""The interval between feeds. A reset may happen this much earlier than the lease requires."""
# From sys/mman.h.
_LOCK_ALL_PAGES = 3


class Claim(NamedTuple):
    """Allows feeding the device until `until_s` (by `boottime_s`), if its timeout is at most `timeout_s`."""

    until_s: float
    timeout_s: int


def configured_device() -> str:
    """Read the setting `watchdog_device`. Raises BadConfiguration."""
    return merge_files(config_paths(None, os.environ)).values.get("watchdog_device", "")


class WatchdogSelector:
    """Opens the configured device, or else the best one. `opened` is the device that was opened last."""

    def __init__(self) -> None:
        self.opened: Candidate | None = None
        self._choice = ""
        self._candidates: list[Candidate] | None = None

    def look(self) -> bool:
        """Return whether the setting or the devices have changed. This reads the disk."""
        with suppress(BadConfiguration):  # `polity status` reports that
            self._choice = configured_device()
        earlier = self._candidates
        self._candidates = watchdog_devices.candidates(self._choice)
        return self._candidates != earlier

    def open(self) -> Device:
        """Open the first usable device. Raises OSError."""
        wanted = watchdog_devices.candidates(self._choice)
        if self._candidates is None:  # an earlier owner may have left its device armed
            wanted = _last_opened() or sorted(wanted, key=lambda candidate: not candidate.is_active)
        device = watchdog_devices.open_first(wanted, self._choice)
        self.opened = device.candidate
        with suppress(OSError):
            files.replace(_LAST_DEVICE, device.candidate.path.encode(), 0o644)
        return device


def _last_opened() -> list[Candidate]:
    path = read(_LAST_DEVICE)
    return [device for device in watchdog_devices.listed() if device.path == path]


class Owner:
    """Controls the watchdog device according to the claims.

    If there is no usable device, `timeout_s` is 0 and `error` gives the reason.
    """

    def __init__(self, open_device: Callable[[], Device]) -> None:
        self.timeout_s = 0
        self.error = ""
        self._open_device = open_device
        self._device: Device | None = None

    def step(self, claims: list[Claim]) -> bool:
        """Arm, feed or disarm the device. Return whether it was fed and is armed as the claims require."""
        if any(boottime_s() > claim.until_s for claim in claims):
            self.error = "this node is about to be reset"
            return False
        # Without claims this tests the device, and disarms it if an earlier owner has left it armed.
        if self._device is None and (claims or not self.timeout_s):
            try:
                self._device = self._open_device()
            except OSError as error:
                self.timeout_s = 0
                self.error = str(error.strerror)
                return False
            self.timeout_s = self._device.timeout_s
        is_timeout_allowed = all(self.timeout_s <= claim.timeout_s for claim in claims)
        self.error = "" if is_timeout_allowed else "its timeout has changed"
        if self._device is not None and not claims:
            self._device.disarm()
            self._device = None
        if self._device is None or not is_timeout_allowed:
            return False
        self._device.feed()
        return True


def read_claim(path: str) -> Claim | None:
    text = read(path)
    return Claim(*json.loads(text)) if text else None


def claims() -> list[Claim]:
    return [claim for path in glob(f"{FOLDER}/*.claim") if (claim := read_claim(path))]


def serve(open_device: Callable[[], Device] | None = None) -> NoReturn:
    """Run the main loop. A supervisor that connects gets its answer after its claim has been applied."""
    with suppress(OSError):  # a busy machine must not be reset because this process waits for a processor
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    selector = WatchdogSelector()
    owner = Owner(open_device or selector.open)
    caller = None
    with suppress(FileNotFoundError):
        os.unlink(SOCKET)
    listener = socket.create_server(SOCKET, family=socket.AF_UNIX)
    systemd.notify(os.environ["NOTIFY_SOCKET"], "READY=1")
    ctypes.CDLL(None).mlockall(_LOCK_ALL_PAGES)
    while True:
        current = claims()
        is_armed = owner.step(current)
        if not current and selector.look():
            owner.timeout_s = 0  # so that the step tries the devices again
            owner.step([])
        if caller is not None:
            path = selector.opened.path if selector.opened else ""
            answer = [is_armed, owner.timeout_s, owner.error, path, __version__]
            with caller, suppress(OSError):
                caller.send(json.dumps(answer).encode(), socket.MSG_DONTWAIT)
        has_caller = select.select([listener], [], [], _FEED_INTERVAL_S if current else None)[0]
        caller = listener.accept()[0] if has_caller else None
