"""Neither the journal nor a disk can hold up a job's command."""

import errno
import os
import subprocess
import threading
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.jobs.results.output import TAIL_BYTES
from polity_cli.jobs.running.capture import Capture


def test_each_attempt_has_its_own_output_and_the_journal_has_all(tmp_path: Path) -> None:
    first, second = [], []
    with open(tmp_path / "journal", "wb") as journal:
        capture = Capture([journal.fileno()])
        for saved, data in ((first, b"\xff\0"), (second, b"two")):
            os.write(capture.input, b"-")
            with capture.attempt(lambda *it, saved=saved: saved.append(it)):
                os.write(capture.input, data)
        capture.flush()
    assert (first[-1], second[-1]) == ((b"\xff\0", 2), (b"two", 3))
    assert (tmp_path / "journal").read_bytes() == b"-\xff\0-two"


@pytest.mark.slow
def test_a_gigabyte_passes_while_journal_and_disk_hang() -> None:
    reader, journal = os.pipe()
    capture, disk, saved = Capture([journal]), threading.Event(), []
    with capture.attempt(lambda *it: disk.wait() and saved.append(it)):
        script = "dd if=/dev/zero bs=1M count=1024 status=none; echo end"
        subprocess.run(["sh", "-c", script], stdout=capture.input, check=True, timeout=100)
    disk.set()
    wait_for(lambda: (bytes(TAIL_BYTES - 4) + b"end\n", 2**30 + 4) in saved, 30, "the end to be saved")
    logged = bytearray()
    while not logged.endswith(b"end\n"):
        logged += os.read(reader, 1 << 20)
    assert len(logged) < 40 << 20
    assert b"arrived too fast" in logged


def test_a_full_disk_does_not_fail_the_job() -> None:
    def save(tail: bytes, size: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with open("/dev/full", "wb") as journal:
        capture = Capture([journal.fileno()])
        with capture.attempt(save):
            subprocess.run(["seq", "1000000"], stdout=capture.input, check=True, timeout=100)
        capture.flush()
