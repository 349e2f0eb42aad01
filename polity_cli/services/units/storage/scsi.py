"""Sends the commands of SCSI persistent reservations to a disk, over one path or several.

Each path registers separately. Any call may hang or raise Unfit.
"""

import re
import subprocess
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple, override

from polity_cli.errors import Unfit
from polity_cli.services.units.storage import devices
from polity_cli.system.log import logger

_TYPE = "--prout-type=5"
_TYPE_NAME = "Write Exclusive, registrants only"
# The exit codes of sg3_utils(8).
_NOT_READY = (2, 12, 13)
_UNSUPPORTED = (5, 9, 19)
_UNIT_ATTENTION = 6
_CONFLICT = 24
_MAX_ATTEMPTS = 8
"""How often to send a command. A disk reports each event, such as a reset, by failing one command."""
_EMPTY_MODE_SELECT = ("--send=4 --infile=/dev/zero", "15 10 00 00 04 00")
_HARMLESS_WRITES = (
    ("", "2a 00 00 00 00 00 00 00 00 00"),  # WRITE of no blocks, which QEMU answers by itself
    ("", "35 00 00 00 00 00 00 00 00 00"),  # SYNCHRONIZE CACHE
    _EMPTY_MODE_SELECT,  # the only one that LIO refuses, and that an ALUA standby path processes
)
"""The options of sg_raw, and commands that change nothing, but that a reservation refuses like any write."""
_PACKAGES = {
    "sg_persist": "sg3-utils",
    "sg_raw": "sg3-utils",
    "mpathpersist": "multipath-tools",
    "multipathd": "multipath-tools",
}
UNREACHABLE_HINT = "check the storage, and this node's connection to it"
_UNSAVED_HINT = (
    "run `mkdir -p /etc/rtslib-fb-target/pr` on the storage server. That is Debian's path; elsewhere, create "
    "pr in the directory that /sys/kernel/config/target/dbroot shows. If it exists, check that it is writable"
)


class Conflict(Unfit):
    """The disk has refused a command because of its keys or its reservation."""


class Unsupported(Unfit):
    """The disk does not support a command."""


class NotReady(Unfit):
    """The disk answers on a path, but cannot carry out a command there."""


class Reservation(NamedTuple):
    key: int
    has_own_type: bool
    """Whether it has the type that polity uses."""


class ScsiDisk:
    """A disk with one path."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.path = devices.path_of(name)

    def paths(self) -> list[str]:
        """Return the paths that are in use. There is at least one."""
        return [self.path]

    def check_support(self) -> None:
        if f"{_TYPE_NAME}: 0" in self._capabilities:
            raise Unfit(
                f'{self.path} does not support the reservation type "{_TYPE_NAME}"', hint=devices.OTHER_FENCES
            )

    @property
    def can_persist(self) -> bool:
        """Whether the disk can keep its keys through a loss of power."""
        return "(PTPL_C): 1" in self._capabilities

    @cached_property
    def _capabilities(self) -> str:
        try:
            return self._send("--in", "--report-capabilities")
        except Unsupported:
            return ""

    def keys(self) -> set[int]:
        output = self._send("--in", "--read-keys")
        if "registered reservation key" not in output:
            raise self._unexpected_output_error(output)
        return {int(key, 16) for key in re.findall(r"^\s+(0x[0-9a-f]+)$", output, re.MULTILINE)}

    def reservation(self) -> Reservation | None:
        output = self._send("--in", "--read-reservation")
        if match := re.search(r"Key=(0x[0-9a-f]+)", output):
            return Reservation(int(match[1], 16), _TYPE_NAME in output)
        if "NO reservation held" not in output:
            raise self._unexpected_output_error(output)
        return None

    def register(self, key: int) -> None:
        """Give each path this key, and so the right to write, whichever node has the reservation."""
        try:
            self._register_paths("--out", "--register-ignore", f"--param-sark={key:#x}", *self._persistence)
        except Unfit:
            self.check_saving(key)
            raise

    def _register_paths(self, *options: str) -> None:
        self._send(*options)

    def check_registering(self, key: int) -> None:
        """Register a temporary key and remove it again. A path that already has a key keeps that one.

        Call this only for a disk without a reservation, where a key gives no additional access.
        """
        try:
            self._send("--out", "--register", "--param-rk=0x0", f"--param-sark={key:#x}", *self._persistence)
        except Conflict:
            logger.debug("%s already has a key of this node", self.path)
        except NotReady:
            self.check_saving(key)
            raise
        finally:
            self.unregister(key)

    def check_saving(self, key: int) -> None:
        """Raise Unfit if the storage has accepted this key, but cannot save it. No key changes.

        When LIO cannot write its reservation file, it applies a registration and then reports "not ready".
        """
        try:
            self.is_registered(key)
        except NotReady:
            if key not in self.keys():
                raise
            raise Unfit(
                f"the storage of {self.path} cannot save reservations; on a Linux (LIO) target, the usual "
                "cause is that the directory /etc/rtslib-fb-target/pr is missing",
                hint=_UNSAVED_HINT,
            ) from None

    def is_registered(self, key: int) -> bool:
        """Return whether each path has this key. The list of keys also has those of lost sessions.

        The storage saves its keys after this command, so periodic checks use `blocked_paths` instead.
        """
        try:
            for path in self.paths():
                self._replace_key(path, key, key)
        except Conflict:
            return False
        return True

    def blocked_paths(self) -> list[str]:
        """Return the paths that the reservation keeps from writing. Paths that are down are left out."""
        blocked = []
        for path in self.paths():
            try:
                _send_raw(path, *_EMPTY_MODE_SELECT)
            except Conflict:
                blocked.append(path)
            except Unsupported:  # the disk rejects the empty data only after the reservation check has passed
                continue
            except Unfit as error:
                logger.debug("skipping a path, because %s", error)
        return blocked

    def unregister(self, key: int, paths: list[str] | None = None) -> None:
        """Remove this key from the given paths, by default from all. Paths that are down are skipped."""
        for path in self.paths() if paths is None else paths:
            with suppress(Unfit):
                self._replace_key(path, key, 0)

    def preempt(self, key: int, other: int) -> None:
        """Remove another key, take over its reservation, and abort its queued commands if possible."""
        options = (_TYPE, f"--param-rk={key:#x}", f"--param-sark={other:#x}")
        try:
            self._send("--out", "--preempt-abort", *options)
        except Unsupported:
            self._send("--out", "--preempt", *options)

    def reserve(self, key: int) -> None:
        self._send("--out", "--reserve", _TYPE, f"--param-rk={key:#x}")

    def clear(self, key: int) -> None:
        """Remove the reservation and all keys."""
        self._send("--out", "--clear", f"--param-rk={key:#x}")

    @property
    def _persistence(self) -> list[str]:
        return ["--param-aptpl"] if self.can_persist else []

    def _replace_key(self, path: str, old: int, new: int) -> None:
        keys = (f"--param-rk={old:#x}", f"--param-sark={new:#x}")
        _run_sg_persist(path, "--out", "--register", *keys, *self._persistence)

    def _send(self, *options: str) -> str:
        """Send a command over the first path that answers."""
        *others, last = self.paths()
        for path in others:
            try:
                return _run_sg_persist(path, *options)
            except Conflict, Unsupported:
                raise
            except Unfit as error:
                logger.debug("trying the next path, because %s", error)
        return _run_sg_persist(last, *options)

    def _unexpected_output_error(self, output: str) -> Unfit:
        return Unfit(
            f"unexpected output from sg_persist for {self.path}: {output!r}",
            hint="report this as a bug in polity",
        )


class MultipathDisk(ScsiDisk):
    """A disk with several paths.

    multipathd registers a recovered path before using it, but only if the disk still lists the key.
    """

    @override
    def paths(self) -> list[str]:
        states = self._ask_daemon("show", "paths", "raw", "format", "%d %t")
        active = re.findall(r"^(\w+) +active", states, re.MULTILINE)
        paths = [f"/dev/{name}" for name in devices.parts_of(self.name) if name in active]
        if not paths:
            raise Unfit(f"{self.path} has no active path", hint=UNREACHABLE_HINT)
        return paths

    @override
    def check_support(self) -> None:
        if not re.search(r'^\s*reservation_key\s+"?file', self._ask_daemon("show", "config"), re.MULTILINE):
            raise Unfit(
                f"multipathd would not register a failed path of {self.path} again when it recovers",
                hint="put `reservation_key file` into the section `defaults` of /etc/multipath.conf, and "
                "run `multipathd reconfigure`",
            )
        super().check_support()

    @override
    def _register_paths(self, *options: str) -> None:
        """Register through mpathpersist, which also tells multipathd the key."""
        _checked_output(self.path, run("mpathpersist", *options, self.path))

    def _ask_daemon(self, *args: str) -> str:
        done = run("multipathd", *args)
        if done.returncode:
            raise Unfit(
                f"multipathd did not respond to a query about {self.path}",
                hint="see `systemctl status multipathd`",
            )
        return done.stdout


def disk_named(name: str) -> ScsiDisk:
    """Return the disk with this kernel name. Raises Unfit if it is not a SCSI disk."""
    is_multipath = devices.is_multipath(name)
    parts = devices.parts_of(name) if is_multipath else [name]
    if not all(part.startswith("sd") for part in parts):
        raise Unfit(
            f"--fence disk cannot reserve {devices.path_of(name)}, which is not a SCSI disk",
            hint=f"attach the disk by iSCSI or as a SCSI LUN; or {devices.OTHER_FENCES}",
        )
    return MultipathDisk(name) if is_multipath else ScsiDisk(name)


def refuses_writes(path: str) -> bool:
    """Return whether a reservation blocks writes through this path. No data changes in either case."""
    for write in _HARMLESS_WRITES:
        try:
            _send_raw(path, *write)
        except Conflict:
            return True
        except Unsupported:
            continue
        except NotReady:
            if write == _EMPTY_MODE_SELECT:  # even a standby path has to process this one
                raise
    return False


def _send_raw(path: str, options: str, command: str) -> None:
    _command(path, "sg_raw", "--readonly", *options.split(), path, *command.split())


def _run_sg_persist(path: str, *options: str) -> str:
    # udev probes a disk again whenever a program has had it open for writing.
    return _command(path, "sg_persist", "--no-inquiry", "--readonly", *options, path)


def _command(path: str, *args: str) -> str:
    for _ in range(_MAX_ATTEMPTS):
        done = run(*args)
        if done.returncode != _UNIT_ATTENTION:
            break
    if done.returncode == _CONFLICT:
        raise Conflict(
            f"{path} reports a reservation conflict", hint=f"`sg_persist -k {path}` lists its keys"
        )
    if done.returncode in _UNSUPPORTED:
        raise Unsupported(f"{path} does not support SCSI persistent reservations", hint=devices.OTHER_FENCES)
    if done.returncode in _NOT_READY:
        raise NotReady(f"{path} reports that it is not ready", hint=UNREACHABLE_HINT)
    return _checked_output(path, done)


def _checked_output(path: str, done: subprocess.CompletedProcess[str]) -> str:
    if done.returncode:
        why = " ".join((done.stderr or done.stdout).split())
        raise Unfit(f"a SCSI command to {path} failed: {why}", hint=UNREACHABLE_HINT)
    return done.stdout


def run(name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run one of the tools. The simulation replaces this function."""
    args = [devices.program(name, _PACKAGES[name]), *arguments]
    try:
        return subprocess.run(
            args, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=devices.ANSWER_S
        )
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(args, 1, "", f"no answer within {devices.ANSWER_S:g} s")
    except OSError as error:
        return subprocess.CompletedProcess(args, 1, "", str(error))
