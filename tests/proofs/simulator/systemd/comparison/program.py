"""The main process of each real service. It obeys files whose paths begin with its argument."""

import os
import signal
import socket
import sys
import time

_POLL_S = 0.01
"""Shorter than one look at the units takes."""


def _path(flag: str) -> str:
    return f"{sys.argv[1]}.{flag}"


def _wait_while(flag: str) -> None:
    while os.path.exists(_path(flag)):
        time.sleep(_POLL_S)


def _take(flag: str) -> bool:
    try:
        os.unlink(_path(flag))
    except FileNotFoundError:
        return False
    return True


def _notify(message: bytes) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
        channel.sendto(message, os.environ["NOTIFY_SOCKET"])


def _stop(number: int, _: object) -> None:
    _wait_while("hold-stop")
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


def main() -> int:
    signal.signal(signal.SIGTERM, _stop)
    _wait_while("hold-start")
    if os.path.exists(_path("break")):
        return 1
    if "NOTIFY_SOCKET" not in os.environ:  # Type=oneshot
        return 0
    _notify(b"READY=1")
    while not _take("exit"):
        if _take("miss-watchdog"):
            _notify(b"WATCHDOG_USEC=1000")
        time.sleep(_POLL_S)
    return 0


if __name__ == "__main__":
    sys.exit(main())
