"""The one process of a node that opens its watchdog device: `python -m polity_cli.units.watchdog_owner`.

Each tie that works under `--fence watchdog` has a *claim*: a file in /run that says until when the device may
be fed. The device is armed while there is a claim, and fed while no claim is overdue. Claims outlive
supervisors and this process, and nothing here touches a disk.

Opening the device feeds it. So a new owner opens it only if it may feed it, and restarts postpone no reset.
"""

import ctypes
import fcntl
import json
import os
import select
import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack, suppress
from glob import glob
from typing import NamedTuple, NoReturn

from polity_cli.system import systemd
from polity_cli.system.clock import boottime_s

FOLDER = "/run/polity-watchdog"
SOCKET = f"{FOLDER}/socket"
TIMEOUTS_S = range(2, 61)
"""The shortest that the device accepts is used. With 1 s, a restart of this process could cause a reset."""
_FEED_S = 0.1
"""A reset may come this much earlier than the lease demands."""
# From linux/watchdog.h and sys/mman.h.
_GETSUPPORT, _SETTIMEOUT, _MAGICCLOSE = 0x80285700, 0xC0045706, 0x100
_LOCK_ALL_PAGES = 3


class Claim(NamedTuple):
    """`until_s` is by `boottime_s`, and holds for a device whose time-out is at most `timeout_s`."""

    until_s: float
    timeout_s: int


class Device:
    """An armed watchdog device, such as watchdog0. Raises OSError, and is disarmed then."""

    def __init__(self, name: str) -> None:
        if _read(f"/sys/class/watchdog/{name}/nowayout") != "0":
            raise OSError(0, "it may be impossible to disarm (nowayout)")
        is_soft = _read(f"/sys/class/watchdog/{name}/identity") == "Software Watchdog"
        if is_soft and _read("/sys/module/softdog/parameters/soft_noboot") not in ("", "0"):
            raise OSError(0, "it resets nothing (soft_noboot)")
        self._fd = os.open(f"/dev/{name}", os.O_WRONLY)
        with ExitStack() as on_error:
            on_error.callback(self.disarm)
            if not struct.unpack_from("I", fcntl.ioctl(self._fd, _GETSUPPORT, bytes(40)))[0] & _MAGICCLOSE:
                raise OSError(0, "it stops when its owner is killed")
            self.timeout_s = self._set_timeout()
            on_error.pop_all()

    def _set_timeout(self) -> int:
        for wanted_s in TIMEOUTS_S:
            with suppress(OSError):
                return int(
                    struct.unpack("i", fcntl.ioctl(self._fd, _SETTIMEOUT, struct.pack("i", wanted_s)))[0]
                )
        raise OSError(0, f"it accepts no time-out of up to {TIMEOUTS_S[-1]} s")

    def feed(self) -> None:
        os.write(self._fd, b".")

    def disarm(self) -> None:
        os.write(self._fd, b"V")
        os.close(self._fd)


def first_usable() -> Device:
    """Raises OSError, which says what is wrong with each device."""
    problems = []
    for name in map(os.path.basename, sorted(glob("/sys/class/watchdog/*"))):
        try:
            return Device(name)
        except OSError as error:
            problems.append(f"/dev/{name}: {error.strerror}")
    raise OSError(0, "; ".join(problems) or "the kernel lists no such device")


class Owner:
    """`timeout_s` is 0 without a usable device, and `error` then says why."""

    def __init__(self, open_device: Callable[[], Device]) -> None:
        self.timeout_s = 0
        self.error = ""
        self._open_device = open_device
        self._device: Device | None = None

    def step(self, claims: list[Claim]) -> bool:
        """Arm, feed or disarm. Returns whether the device was fed, and is armed as the claims ask."""
        if any(boottime_s() > claim.until_s for claim in claims):
            self.error = "this node is about to be reset"
            return False
        # Without claims this tries the device, and disarms it if an earlier owner has left it armed.
        if self._device is None and (claims or not self.timeout_s):
            try:
                self._device = self._open_device()
            except OSError as error:
                self.timeout_s, self.error = 0, str(error.strerror)
                return False
            self.timeout_s = self._device.timeout_s
        is_fitting = all(self.timeout_s <= claim.timeout_s for claim in claims)
        self.error = "" if is_fitting else "its time-out has changed"
        if self._device is not None and not claims:
            self._device.disarm()
            self._device = None
        if self._device is None or not is_fitting:
            return False
        self._device.feed()
        return True


def read_claim(path: str) -> Claim | None:
    return Claim(*json.loads(text)) if (text := _read(path)) else None


def serve(open_device: Callable[[], Device] = first_usable) -> NoReturn:
    """A supervisor connects after it has changed its claim, and gets the state after the next step."""
    with suppress(OSError):  # a busy machine must not be reset because this process waits for a processor
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    owner, caller = Owner(open_device), None
    with suppress(FileNotFoundError):
        os.unlink(SOCKET)
    listener = socket.create_server(SOCKET, family=socket.AF_UNIX)
    systemd.notify(os.environ["NOTIFY_SOCKET"], "READY=1")
    ctypes.CDLL(None).mlockall(_LOCK_ALL_PAGES)
    while True:
        claims = [claim for path in glob(f"{FOLDER}/*.claim") if (claim := read_claim(path))]
        is_armed = owner.step(claims)
        if caller is not None:
            with caller, suppress(OSError):
                caller.send(
                    json.dumps([is_armed, owner.timeout_s, owner.error]).encode(), socket.MSG_DONTWAIT
                )
        has_caller = select.select([listener], [], [], _FEED_S if claims else None)[0]
        caller = listener.accept()[0] if has_caller else None


def _read(path: str) -> str:
    try:
        with open(path) as file:
            return file.read().strip()
    except FileNotFoundError:
        return ""


if __name__ == "__main__":
    serve()
