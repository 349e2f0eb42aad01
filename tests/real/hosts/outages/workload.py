"""The servers and jobs of the random operator. They write continuously, for the checker in `writes.py`.

    work serve NAME PORT    a server
    work JOB [restart]      a job; with `restart`, a cold backup starts the server again
    work restore ID         one part of a restore

The hosts run this file as a script, so it imports only the standard library.
"""

import fcntl
import os
import select
import signal
import socket
import sys
import time

JOURNAL = "/run/shared/writes"
"""Lists each write that has succeeded, on any host."""
SHARED = "shared"
"""The name of the shared disk in the journal. A root disk has the name of its node."""
LONG_JOB_FLAG = "/run/long-job"
"""Backup jobs keep running while this file exists, for up to `_LONG_JOB_S`."""
LARGE_DATA_FLAG = "/run/large-data"
"""While this file exists, a server's final save takes longer than its lease."""
FAILURE_FLAG = "/run/planned-failure"
"""Makes the next start of `extra` fail: at once if it contains EARLY, or after `service add` has exited."""
EARLY = "early"
LATE = "late"
RECORD_BYTES = 64
"""A divisor of the page size, so that a full disk never stores half a record."""

_DATA_FOLDER = "/var/data"
_MOUNT_DROP_IN = "/etc/systemd/system/var-data.mount.d/zz-polity.conf"
_WRITE_INTERVAL_S = 0.1
_START_S = {"db": 1.5, "pool": 1.0}
_SAVE_S = {"db": 2.0, "web": 0.3, "pool": 0.3, "extra": 0.3}
_LARGE_SAVE_S = 15.0
_SHORT_JOB_S = 1.0
_LONG_JOB_S = 25.0
_LAST_BATCH_S = 4.0
"""A job keeps writing for this long after SIGTERM, which is longer than its server takes to stop."""


class Writer:
    """Appends numbered records to a file. It keeps no file open, so it never prevents an unmount."""

    def __init__(self, name: str, run: str = "") -> None:
        self._name = name
        self._node = socket.gethostname()
        self._run = run or os.urandom(4).hex()
        self._folder = "/var"
        self._disk = self._node
        if name in ("db", "dump", "cold", "restore"):
            self._folder = _DATA_FOLDER
            if os.path.exists(_MOUNT_DROP_IN) or os.path.ismount(_DATA_FOLDER):
                self._disk = SHARED

    def write(self, kind: str = "data") -> bool:
        """Write one record, and return whether that succeeded."""
        record = f"{self._run}-{time.monotonic_ns()}"
        try:
            if os.statvfs(self._folder).f_bavail == 0:  # the last page of the file may still have room
                return False
            _append(f"{self._folder}/records", record.ljust(RECORD_BYTES - 1))
        except OSError:
            return False
        _append(JOURNAL, f"{self._node} {self._name} {self._run} {record} {self._disk} {kind}")
        return True

    def write_for(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            self.write()
            time.sleep(_WRITE_INTERVAL_S)


def serve(name: str, port: int) -> int:
    """Run a server, and return its exit status. After SIGUSR1 it fails its health checks."""
    received = _record_signals(signal.SIGTERM, signal.SIGUSR1)
    if name == "cache":
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    if name == "extra" and os.path.exists(FAILURE_FLAG):
        _await_planned_failure()
        return 1
    writer = Writer(name)
    if not writer.write():
        return 1
    writer.write_for(_START_S.get(name, 0))
    listener = socket.create_server(("127.0.0.1", port))
    _notify_ready()
    while True:
        _set_process_name("serving")
        while signal.SIGTERM not in received:
            is_healthy = writer.write() and signal.SIGUSR1 not in received
            _answer_check(listener, is_healthy)
        _set_process_name("saving")
        writer.write_for(_LARGE_SAVE_S if os.path.exists(LARGE_DATA_FLAG) else _SAVE_S[name])
        if writer.write("final"):
            return 143 if name == "web" else 0  # Java reports SIGTERM with this status
        received.discard(signal.SIGTERM)  # like Redis, it refuses to stop if it cannot save


def run_job(name: str, *, restarts_server: bool) -> int:
    received = _record_signals(signal.SIGTERM)
    lock = os.open(f"/run/shared/{name}.lock", os.O_WRONLY | os.O_CREAT)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        _append("/run/shared/overlaps", name)
    writer = Writer(name)
    if name == "cold" and os.system("systemctl stop db") != 0:
        return 143
    writer.write_for(_SHORT_JOB_S)
    if name in ("dump", "cold"):
        end_s = time.monotonic() + _LONG_JOB_S
        while os.path.exists(LONG_JOB_FLAG) and not received and time.monotonic() < end_s:
            writer.write_for(_WRITE_INTERVAL_S)
    if received:
        writer.write_for(_LAST_BATCH_S)
        return 143
    if restarts_server:
        os.system("systemctl start db")
    _append("/var/job-runs", name)
    return 0


def _await_planned_failure() -> None:
    with open(FAILURE_FLAG) as file:
        is_late = file.read() == LATE
    os.unlink(FAILURE_FLAG)
    while is_late and os.system("grep -aqs 'polity.service.ad[d]' /proc/[0-9]*/cmdline") == 0:
        time.sleep(1)


def _answer_check(listener: socket.socket, is_healthy: bool) -> None:
    readable, _, _ = select.select([listener], [], [], _WRITE_INTERVAL_S)
    if readable:
        connection, _ = listener.accept()
        with connection:
            connection.send(b"ok\n" if is_healthy else b"error\n")


def _notify_ready() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])


def _record_signals(*numbers: int) -> set[int]:
    """Return a set to which each of these signals is added when it arrives."""
    received: set[int] = set()
    for number in numbers:
        signal.signal(number, lambda arrived, _: received.add(arrived))
    return received


def _set_process_name(name: str) -> None:
    """Show the observer what the server is doing."""
    with open("/proc/self/comm", "w") as file:
        file.write(name)


def _append(path: str, line: str) -> None:
    with open(path, "ab", buffering=0) as file:
        file.write(f"{line}\n".encode())


def main(name: str, *arguments: str) -> int:
    if name == "serve":
        return serve(arguments[0], int(arguments[1]))
    if name == "restore":
        return 0 if Writer(name, run=arguments[0]).write() else 1
    return run_job(name, restarts_server="restart" in arguments)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
