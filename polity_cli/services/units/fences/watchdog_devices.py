"""Lists this machine's watchdog devices, detects those that cannot reset it, and opens a usable one."""

import fcntl
import os
import struct
from contextlib import ExitStack, suppress
from functools import cache
from glob import glob
from math import inf
from typing import NamedTuple, override

from polity_cli.services.units.fences import softdog
from polity_cli.system.clock import boottime_s

SYS = "/sys"
TIMEOUTS_S = range(2, 61)
"""The timeouts to try, shortest first. With 1 s, a restart of the owner could cause a reset."""
_IPMI = "IPMI"
_IPMI_TIMEOUT_S = 10
"""The timeout for IPMI. Its driver accepts any, but each feeding is a message to a slow controller."""
_IPMI_FEED_S = 1.0
# From linux/watchdog.h.
_GETSUPPORT = 0x80285700
_SETTIMEOUT = 0xC0045706
_MAGICCLOSE = 0x100


class Candidate(NamedTuple):
    """A watchdog device.

    `obstacle` is a reason why it cannot be used. `doubt` is a reason why it may be unreliable, in which case
    it is used only if there is no other.
    """

    path: str
    identity: str
    obstacle: str = ""
    doubt: str = ""
    is_active: bool = False

    @override
    def __str__(self) -> str:
        return f"{self.path} ({self.identity})"


def listed() -> list[Candidate]:
    """Return all devices, in the kernel's order."""
    devices = [_read_candidate(folder) for folder in sorted(glob(f"{SYS}/class/watchdog/*"))]
    # The IPMI driver has no entry in /sys/class/watchdog, and provides only the legacy /dev/watchdog.
    parameters = f"{SYS}/module/ipmi_watchdog/parameters"
    if os.path.isdir(parameters):
        devices.append(Candidate("/dev/watchdog", _IPMI, _ipmi_obstacle(parameters, devices)))
    return devices


def candidates(choice: str) -> list[Candidate]:
    """Return the devices to try, best first.

    `choice` is a path or identity that the operator has configured. It selects a device and clears its
    `doubt`.
    """
    if choice:
        return [device._replace(doubt="") for device in listed() if choice in (device.path, device.identity)]
    return sorted(listed(), key=lambda device: bool(device.doubt))


def _read_candidate(folder: str) -> Candidate:
    device = Candidate(
        path=f"/dev/{os.path.basename(folder)}",
        identity=read(f"{folder}/identity"),
        is_active=read(f"{folder}/state") == "active",
    )
    if read(f"{folder}/nowayout") != "0":
        return device._replace(obstacle="it may be impossible to disarm (nowayout)")
    is_soft = device.identity == "Software Watchdog"
    if is_soft and softdog.has_noboot(folder):
        return device._replace(obstacle="it is configured not to reset the machine (soft_noboot)")
    if device.identity == "iTCO_wdt" and is_virtual():
        return device._replace(doubt="it often fails to reset a virtual machine")
    return device


def _ipmi_obstacle(parameters: str, others: list[Candidate]) -> str:
    if any(other.path == "/dev/watchdog0" for other in others):
        return "another driver is using that device name"
    if read(f"{parameters}/nowayout") not in ("0", "N"):
        return "it is impossible to disarm (nowayout)"
    if read(f"{parameters}/action") == "none":
        return "it is configured not to reset the machine (action=none)"
    return ""


@cache
def is_virtual() -> bool:
    return "hypervisor" in read("/proc/cpuinfo").split()


class Device:
    """An open watchdog device, which is armed once it has been fed.

    If the device is unusable, the constructor disarms it and raises OSError.
    """

    def __init__(self, candidate: Candidate) -> None:
        if candidate.obstacle:
            raise OSError(0, candidate.obstacle)
        self.candidate = candidate
        self._is_ipmi = candidate.identity == _IPMI
        self._fed_s = -inf
        self._fd = os.open(candidate.path, os.O_WRONLY)
        with ExitStack() as on_error:
            on_error.callback(self.disarm)
            (options,) = struct.unpack_from("I", fcntl.ioctl(self._fd, _GETSUPPORT, bytes(40)))
            # The IPMI driver supports magic close, but does not advertise it.
            if not (options & _MAGICCLOSE or self._is_ipmi):
                raise OSError(0, "it is disarmed when the process that opened it is killed")
            self.timeout_s = self._set_timeout()
            on_error.pop_all()

    def _set_timeout(self) -> int:
        for wanted_s in [_IPMI_TIMEOUT_S] if self._is_ipmi else TIMEOUTS_S:
            with suppress(OSError):
                accepted = fcntl.ioctl(self._fd, _SETTIMEOUT, struct.pack("i", wanted_s))
                return int(struct.unpack("i", accepted)[0])
        raise OSError(0, f"it does not support a timeout of {TIMEOUTS_S[-1]} s or less")

    def feed(self) -> None:
        if self._is_ipmi and boottime_s() < self._fed_s + _IPMI_FEED_S:
            return
        os.write(self._fd, b".")
        self._fed_s = boottime_s()

    def disarm(self) -> None:
        os.write(self._fd, b"V")
        os.close(self._fd)


def open_first(devices: list[Candidate], choice: str) -> Device:
    """Open the first usable device. If there is none, raise OSError with the reason for each."""
    problems = []
    for candidate in devices:
        try:
            return Device(candidate)
        except OSError as error:
            problems.append(f"{candidate.path}: {error.strerror}")
    missing = (
        f"no device matches watchdog_device = {choice!r}" if choice else "the kernel lists no such device"
    )
    raise OSError(0, "; ".join(problems) or missing)


def read(path: str) -> str:
    """Return the text of a small file, or "" if there is none."""
    try:
        with open(path) as file:
            return file.read().strip()
    except FileNotFoundError:
        return ""
