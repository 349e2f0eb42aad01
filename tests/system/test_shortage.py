"""Resource exhaustion is reported wherever it makes an operation fail."""

import errno
import os
import resource
import subprocess
import sys

import pytest

from polity_cli.core.voter.schema import ledger_error
from polity_cli.system.shortage import shortage
from tests.support.ledgers import open_ledger


@pytest.mark.parametrize(
    ("error", "lack"),
    [
        (MemoryError(), "memory"),
        (OSError(errno.EMFILE, "", "x.py"), "too many open files"),
        (OSError(errno.ENOSPC, "", "/var/x"), "the disk is full: /var/x"),
        (BlockingIOError(errno.EAGAIN, "fork"), "process or thread"),
        (RuntimeError("can't start new thread"), "process or thread"),
        (ImportError("x.so: cannot open shared object file: Too many open files"), "too many open files"),
    ],
)
def test_resource_exhaustion_is_reported_with_a_hint(error, lack):
    found = shortage(error)
    assert lack in str(found)
    assert found.hint
    assert found.exit_code == 8
    if isinstance(error, OSError):
        assert "disk is full" in str(ledger_error(error, "x")) or lack in str(ledger_error(error, "x"))


@pytest.mark.parametrize("error", [OSError(errno.ENOENT, ""), RuntimeError("x"), KeyError("memory")])
def test_other_errors_are_not_reported_as_resource_exhaustion(error):
    assert shortage(error) is None


@pytest.mark.parametrize("files", [4, 5])
def test_running_out_of_descriptors_is_not_reported_as_a_bug(tmp_path, files):
    """SQLite, imports and polity itself fail in different ways."""
    open_ledger(tmp_path / "polity@n1.ledger", "n1").close()
    done = subprocess.run(
        [sys.executable, "-m", "polity_cli", "voters", "rescue", "--show"],
        env={**os.environ, "POLITY_STATE_DIR": str(tmp_path), "POLITY_CONFIG": os.devnull},
        capture_output=True,
        text=True,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (files, files)),
        check=False,
    )
    assert done.returncode == 8
    assert "open files" in done.stderr
    assert "Traceback" not in done.stderr


def test_a_thread_that_lacks_memory_ends_the_service():
    program = (
        "import threading, time\n"
        "from polity_cli.system.shortage import end_on_shortage\n"
        "end_on_shortage()\n"
        "def work(): raise MemoryError\n"
        "threading.Thread(target=work).start()\n"
        "time.sleep(60)\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.splitlines()[0]) == (8, "polity: not enough memory")
