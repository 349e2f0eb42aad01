"""Receives systemd's change signals, using one connection and one thread per process.

A server may have no D-Bus daemon, so this uses the private socket that `systemctl` uses as root. On that
socket systemd sends every org.freedesktop.systemd1(5) signal to every peer without a subscription. Most are
long and concern other units, so this module extracts a few bytes instead of decoding them with a library.
"""

import os
import re
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from enum import Enum, auto
from typing import BinaryIO, NamedTuple

from polity_cli.system.clock import SYSTEM
from polity_cli.system.log import logger
from polity_cli.system.threads import start_thread

_SOCKET = "/run/systemd/private"
_RECONNECT_S = 1.0
_FIXED_HEADER = struct.Struct("=4xI4xI")
"""The lengths of the body and of the header's fields; see "Message Format" in the D-Bus specification."""
_BODY_ALIGNMENT = 8
_FALSE = bytes(4)
_UNIT_PATH = re.compile(rb"/org/freedesktop/systemd1/unit/(\w+)\0")
_UNIT_INTERFACE = b"org.freedesktop.systemd1.Unit\0"
_MAIN_PID = re.compile(rb"MainPID\0\x01u\0\0(.{4})", re.DOTALL)
"""The name, the type, one byte of padding, and the value."""


class SignalKind(Enum):
    UNIT_STATE = auto()
    MAIN_PID = auto()
    JOB_QUEUED = auto()
    SHUTDOWN_QUEUED = auto()
    RELOADED = auto()
    """Also emitted after each new connection, because signals may have been missed."""


class Signal(NamedTuple):
    """A signal from systemd.

    A signal about a `unit` has a `value`. If nothing has changed, it equals the previous value of that kind.
    """

    kind: SignalKind
    unit: str = ""
    value: bytes = b""

    @property
    def is_deactivating(self) -> bool:
        return b"\0deactivating\0" in self.value

    @property
    def has_no_job(self) -> bool:
        return b"\0Job\0" in self.value and b"/org/freedesktop/systemd1/job/" not in self.value


class Listener:
    """Receives systemd's signals. It connects on the first subscription, and reconnects automatically."""

    def __init__(self, path: str) -> None:
        self.is_connected = False
        self._path = path
        self._subscribers: list[Callable[[Signal], object]] = []
        self._subscribing = threading.Lock()

    def subscribe(self, on_signal: Callable[[Signal], object]) -> None:
        """Call `on_signal` from now on. It must not block, or signals would pile up in systemd."""
        with self._subscribing:
            self._subscribers.append(on_signal)
            if len(self._subscribers) == 1:
                start_thread("polity systemd", self._run)

    def _run(self) -> None:
        while True:
            try:
                self._listen()
            except (OSError, EOFError) as error:
                logger.debug("no signals from systemd at %s: %s", self._path, error)
            finally:
                self.is_connected = False
            SYSTEM.sleep(_RECONNECT_S)

    def _listen(self) -> None:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as stream:
            connection.connect(self._path)
            user = str(os.geteuid()).encode().hex()
            connection.sendall(f"\0AUTH EXTERNAL {user}\r\n".encode())
            if not stream.readline().startswith(b"OK "):
                raise PermissionError("systemd has refused this user")
            connection.sendall(b"BEGIN\r\n")
            self.is_connected = True
            self._publish(Signal(SignalKind.RELOADED))
            for signal in _signals_in(stream):
                self._publish(signal)

    def _publish(self, signal: Signal) -> None:
        for on_signal in self._subscribers:
            on_signal(signal)


listener = Listener(_SOCKET)


def on_reload(callback: Callable[[], object]) -> None:
    """Call `callback`, which must not block, whenever systemd may have read its units' files again."""

    def on_signal(signal: Signal) -> None:
        if signal.kind is SignalKind.RELOADED:
            callback()

    listener.subscribe(on_signal)


def _signals_in(stream: BinaryIO) -> Iterator[Signal]:
    """Yield the signals that matter. Raises EOFError, OSError."""
    while True:
        body_size, fields_size = _FIXED_HEADER.unpack(_read(stream, _FIXED_HEADER.size))
        padding = -fields_size % _BODY_ALIGNMENT
        fields = _read(stream, fields_size + padding)
        body = _read(stream, body_size)
        if path := _UNIT_PATH.search(fields):
            unit = _unescape(path[1].decode())
            if _UNIT_INTERFACE in body:
                yield Signal(SignalKind.UNIT_STATE, unit, body)
            elif pid := _MAIN_PID.search(body):
                yield Signal(SignalKind.MAIN_PID, unit, pid[1])
        elif b"JobNew\0" in fields:
            yield Signal(SignalKind.JOB_QUEUED)
            if body.endswith(b"shutdown.target\0"):
                yield Signal(SignalKind.SHUTDOWN_QUEUED)
        elif b"Reloading\0" in fields and body == _FALSE:
            yield Signal(SignalKind.RELOADED)


def _read(stream: BinaryIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise EOFError("systemd has closed the connection")
    return data


def _unescape(label: str) -> str:
    """Return the unit's name for the last part of its path, see sd_bus_path_encode(3)."""
    return re.sub("_([0-9a-f]{2})", lambda code: chr(int(code[1], 16)), label)
