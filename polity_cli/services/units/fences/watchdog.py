"""Implements `--fence watchdog`: a node that cannot stop a service in time is reset by its watchdog.

Each running service has a *claim*, which is a file with a deadline. `watchdog_owner.py` feeds the device only
while no claim has expired.
"""

import json
import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from math import ceil
from typing import NamedTuple, override

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.roles.run.spec import MAX_CLOCK_RATE_RATIO, Bounds
from polity_cli.services.units.fences import watchdog_devices
from polity_cli.services.units.fences.interface import FenceTiming, Fencing
from polity_cli.services.units.fences.watchdog_devices import Candidate
from polity_cli.services.units.watchdog_owner import (
    FOLDER,
    SOCKET,
    Claim,
    claims,
    configured_device,
    read_claim,
)
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.log import logger
from polity_cli.system.programs import own_program
from polity_cli.system.unit_files import command_line
from polity_cli.version import __version__

UNIT = "polity-watchdog.service"
HINT = (
    "load the machine's watchdog driver or the softdog module at every boot; see "
    "docs/samples/watchdog-driver@.service. A device cannot be shared, so systemd's RuntimeWatchdogSec= "
    "needs a different one"
)
_OTHER_DEVICE_HINT = (
    "add another watchdog device (QEMU: i6300esb), or load the softdog module. If a test shows that this "
    "one works, set it as watchdog_device in polity.toml; see `polity service test-fence --help`"
)
_SWITCH_DEVICE_HINT = "to switch to a better device, drain the node and run `polity service reload` there"
_ANSWER_S = 1.0
"""The timeout for a reply from the watchdog owner, which needs no disk and runs at a high priority."""
_RESTART_S = 10.0
"""How long to wait for a restarted owner. It needs less than a second on an idle machine."""
_POLL_S = 0.05
"""Short, because the node cannot take over a service until the owner is back."""


class Watchdog:
    """Manages the watchdog claim of one service. The simulation replaces this class."""

    def __init__(self, name: str) -> None:
        self._path = f"{FOLDER}/{name}.claim"

    @property
    def claim(self) -> Claim | None:
        """The current claim, which an earlier supervisor may have left."""
        return read_claim(self._path)

    def timeout_s(self) -> int:
        """Return the timeout of the device. Raises Unfit without a usable device."""
        answer = _ask()
        if answer.error:
            raise unusable(answer.error)
        return answer.timeout_s

    def arm(self, claim: Claim) -> None:
        """Make a claim, and wait until the device is armed. Raises Unfit, OSError."""
        self.extend(claim)
        answer = _ask()
        if not answer.is_armed:
            raise unusable(answer.error)

    def extend(self, claim: Claim) -> None:
        """Write the claim, which the owner reads before each feeding. Raises OSError."""
        files.replace(self._path, json.dumps(claim).encode(), 0o644)

    def disarm(self) -> None:
        """Withdraw the claim, and wait for the owner's answer, because a shutdown may kill the owner next."""
        with suppress(FileNotFoundError):
            os.unlink(self._path)
            _ask()


class WatchdogFence(Fencing):
    """The watchdog fence.

    It does nothing if the timeout is 0, as it is during a stop on a node that has no claim.
    """

    def __init__(self, watchdog: Watchdog) -> None:
        self._watchdog = watchdog

    @override
    def check_new(self) -> None:
        check_trusted()

    @override
    def problems(self) -> Iterator[ServiceProblem]:
        return problems()

    @override
    def shared_units(self) -> dict[str, str]:
        return {UNIT: _owner_unit()}

    @override
    def stop_without_quorum(self, role: Bounds) -> str:
        timeout_s = watchdog_devices.TIMEOUTS_S[0]
        lock = fenced_bounds(role, timeout_s)
        reset_s = int(feed_window_s(lock, timeout_s) + timeout_s - lock.grace_s)
        kill = f"the service has {lock.kill_grace_s:.3g} s to stop before it is killed"
        return f"{kill}; if that fails, this machine is reset after about {reset_s} s"

    @override
    def timeout_s(self) -> int:
        return self._watchdog.timeout_s()

    @override
    def lock_bounds(self, role: Bounds, timeout_s: int) -> Bounds:
        return fenced_bounds(role, timeout_s) if timeout_s else role

    @override
    def arm(self, timing: FenceTiming) -> None:
        if timing.timeout_s:
            logger.debug("arming the watchdog device with a timeout of %d s", timing.timeout_s)
            self._watchdog.arm(_claim_for(timing))

    @override
    def extend(self, timing: FenceTiming) -> None:
        if timing.timeout_s:
            self._watchdog.extend(_claim_for(timing))

    @override
    def disarm(self) -> None:
        self._watchdog.disarm()

    @override
    def armed_timeout_s(self) -> int:
        claim = self._watchdog.claim
        return claim.timeout_s if claim else 0


def fenced_bounds(role: Bounds, timeout_s: int) -> Bounds:
    """Return the bounds of a work lock on a node whose watchdog device has this timeout.

    After the grace period, a stop may take 30% of the role's lease, and SIGKILL follows after two thirds of
    that time. The lock outlasts the reset by one more timeout, because the kernel feeds the device when its
    owner is killed.
    """
    stop_s = max(timeout_s, 0.3 * role.lease_s)
    lease_s = ceil(MAX_CLOCK_RATE_RATIO * (role.grace_s + stop_s + timeout_s))
    return role._replace(kill_grace_s=2 * stop_s / 3, added_lease_s=max(0, lease_s - role.lease_s))


def feed_window_s(lock: Bounds, timeout_s: int) -> float:
    """Return how long after a confirmation of the lock the device may be fed."""
    return lock.lease_s / MAX_CLOCK_RATE_RATIO - 2 * timeout_s


def _claim_for(timing: FenceTiming) -> Claim:
    return Claim(timing.confirmed_s + feed_window_s(timing.bounds, timing.timeout_s), timing.timeout_s)


class _OwnerAnswer(NamedTuple):
    """The reply of the watchdog owner process.

    An armed owner is never restarted, so it can be many releases old, and may omit the last fields.
    """

    is_armed: bool
    timeout_s: int
    error: str
    device: str | None = None
    version: str | None = None


_NO_ANSWER = _OwnerAnswer(False, 0, f"{UNIT} is not responding", "")


def _ask() -> _OwnerAnswer:
    try:
        with socket.socket(socket.AF_UNIX) as owner:
            owner.settimeout(_ANSWER_S)
            owner.connect(SOCKET)
            return _OwnerAnswer(*json.loads(owner.recv(4096))[: len(_OwnerAnswer._fields)])
    except OSError, ValueError:
        return _NO_ANSWER


def unusable(why: str) -> Unfit:
    """Return the error to raise when no watchdog device can be used."""
    return Unfit(f"no usable watchdog device: {why}", hint=HINT)


def check_trusted() -> None:
    """Raise Unfit if a new service would use a device that is known not to reset the machine reliably."""
    candidates = watchdog_devices.candidates(configured_device())
    usable = [device for device in candidates if not device.obstacle]
    if usable and usable[0].doubt:
        raise Unfit(_unreliable_device_message(usable[0]), hint=_OTHER_DEVICE_HINT)


def problems() -> Iterator[ServiceProblem]:
    """Yield a problem if the owner's device is known to be unreliable. The service keeps using it."""
    answer = _ask()
    usable = [candidate for candidate in watchdog_devices.listed() if not candidate.obstacle]
    # An owner that reports no device takes the first one.
    used = (
        usable[:1]
        if answer.device is None
        else [candidate for candidate in usable if candidate.path == answer.device]
    )
    has_better = any(not other.doubt and not other.is_active for other in usable)
    for device in used:
        if device.doubt and not answer.error and not _is_configured(device):
            yield ServiceProblem(
                Effect.DOUBTFUL,
                _unreliable_device_message(device),
                _SWITCH_DEVICE_HINT if has_better else _OTHER_DEVICE_HINT,
            )


def _is_configured(device: Candidate) -> bool:
    return configured_device() in (device.path, device.identity)


def _unreliable_device_message(device: Candidate) -> str:
    return f"the watchdog {device} may not work as a fence: {device.doubt}"


def restart_outdated_owner() -> None:
    """Restart an owner of another version, unless its device is armed. Raises Unfit."""
    answer = _ask()
    if answer is _NO_ANSWER or answer.version == __version__ or claims():
        return
    systemd.systemctl("kill", "--", UNIT)
    # A supervisor that is reloaded before the owner is back would find no device.
    deadline = Deadline(_RESTART_S)
    while _ask().version != __version__ and deadline.left_s():
        sleep(_POLL_S)


def _owner_unit() -> str:
    """Return the text of the unit that runs `watchdog_owner.py`."""
    return f"""[Unit]
Description=polity: owns the watchdog device for --fence watchdog
# While this node works under that fence, a stop of this unit resets the machine.
RefuseManualStop=yes
DefaultDependencies=no
IgnoreOnIsolate=yes
After=sysinit.target
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={command_line([*own_program(), "service", "own-watchdog"])}
RuntimeDirectory={FOLDER.removeprefix("/run/")}
RuntimeDirectoryPreserve=yes
OOMScoreAdjust=-1000
Nice=-20
Restart=always
"""
