"""The guard never forgets a term, although processes are killed and disks fail."""

import errno
import os
import resource
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.devcluster import wait_for
from polity_cli.errors import GuardBusy, GuardError
from polity_cli.roles.guard import guard, state_file
from polity_cli.roles.guard.state_file import GuardState
from polity_cli.system import locks
from tests.support.disks import fill, make_room, mounted
from tests.support.guards import TIMEOUT_S, Place, environment, ignore, json_of


@pytest.mark.slow
def test_a_crash_between_recording_the_term_and_the_start_leaves_the_term_recorded(place: Place) -> None:
    place.run(7)
    program = (
        "import os, sys\n"
        "from polity_cli.roles.guard import guard\n"
        "os.posix_spawnp = lambda *_, **__: os.kill(os.getpid(), 9)\n"
        "guard.run(sys.argv[1], 9, None, ['true'], wait_s=0, on_wait=print)\n"
    )
    done = subprocess.run([sys.executable, "-c", program, str(place.state)], check=False)
    assert done.returncode == -9
    assert place.run(7, "true").returncode == 3
    assert place.run(9, "true", options=("--wait", "0")).returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize("call", ["write", "fsync", "rename"])
def test_a_crash_while_recording_leaves_the_old_term_or_the_new_one(place: Place, call: str) -> None:
    place.run(7)
    for after in (False, True):
        program = (
            "import os, sys\n"
            "from polity_cli.roles.guard import guard\n"
            f"real = os.{call}\n"
            "def crash(*a):\n"
            f"    {'real(*a)' if after else 'pass'}\n"
            "    os.kill(os.getpid(), 9)\n"
            f"os.{call} = crash\n"
            "guard.check(sys.argv[1], 9, None, wait_s=0, on_wait=print)\n"
        )
        done = subprocess.run([sys.executable, "-c", program, str(place.state)], check=False)
        assert done.returncode == -9
        assert place.seen() == (9 if after and call == "rename" else 7)
    assert place.run(9, "true", options=("--wait", "0")).returncode == 0
    assert place.seen() == 9


def test_a_guard_waits_while_another_one_records_its_term(place: Place) -> None:
    """If two guards checked their terms at once, the slower one could overwrite the higher term."""
    program = (
        "import sys\n"
        "from polity_cli.roles.guard import guard, state_file\n"
        "write = state_file.write\n"
        "def slowly(*what):\n"
        "    print('judged', flush=True)\n"
        "    sys.stdin.readline()\n"
        "    write(*what)\n"
        "state_file.write = slowly\n"
        "guard.check(sys.argv[1], 9, None, wait_s=0, on_wait=print)\n"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program, str(place.state)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as slow:
        assert slow.stdout is not None
        assert slow.stdout.readline() == "judged\n"
        higher = place.start(11)
        wait_for(lambda: place.is_at_the_lock(higher), TIMEOUT_S, "it to come to the lock")
        slow.communicate("go\n")
    assert higher.wait(20) == 0
    assert place.seen() == 11


def flushes(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Record each fsync, rename and start, with the names of the files."""
    done: list[str] = []
    fsync, rename, spawn = os.fsync, os.rename, os.posix_spawnp

    def name(fd: int) -> str:
        return Path(os.readlink(f"/proc/self/fd/{fd}")).name

    def sees_fsync(fd: int) -> None:
        done.append(f"flush {name(fd)}")
        fsync(fd)

    def sees_rename(old: str, new: str) -> None:
        done.append(f"rename {Path(old).name} {Path(new).name}")
        rename(old, new)

    def sees_spawn(*args: Any, **how: Any) -> int:
        done.append("start")
        return spawn(*args, **how)

    monkeypatch.setattr(os, "fsync", sees_fsync)
    monkeypatch.setattr(os, "rename", sees_rename)
    monkeypatch.setattr(os, "posix_spawnp", sees_spawn)
    return done


def test_the_term_is_on_the_disk_before_the_command_starts(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = flushes(monkeypatch)
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    guard.run(str(place.state), 7, None, ["true"], wait_s=0, on_wait=ignore)
    assert signal.pthread_sigmask(signal.SIG_BLOCK, []) == before
    folder = place.folder.name
    assert done[:3] == ["flush backup.term.new", "rename backup.term.new backup.term", f"flush {folder}"]
    assert done[-1] == "start"


def test_a_term_written_by_another_guard_is_synced_too(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other guard may have been killed before it synced the folder."""
    guard.check(str(place.state), 7, None, wait_s=0, on_wait=ignore)
    done = flushes(monkeypatch)
    guard.run(str(place.state), 7, None, ["true"], wait_s=0, on_wait=ignore)
    assert done[:2] == ["flush backup.term", f"flush {place.folder.name}"]
    assert done[-1] == "start"


def test_a_temporary_file_of_a_killed_guard_is_replaced(place: Place) -> None:
    (place.folder / "backup.term.new").write_text("half a fi")
    assert place.run(7, "true").returncode == 0
    assert not (place.folder / "backup.term.new").exists()


def test_the_permissions_of_the_state_file_are_kept(place: Place) -> None:
    place.run(7)
    place.state.chmod(0o600)
    place.run(9)
    assert place.state.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS])
def test_a_term_that_cannot_be_written_starts_nothing(
    place: Place, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    guard.check(str(place.state), 7, None, wait_s=0, on_wait=ignore)

    def fail(*_: object) -> int:
        raise OSError(number, os.strerror(number))

    for call in ("write", "fsync"):
        with monkeypatch.context() as patch:
            patch.setattr(os, call, fail)
            with pytest.raises(GuardError) as caught:
                guard.run(str(place.state), 9, None, ["touch", str(place.log)], wait_s=0, on_wait=ignore)
        full = number in (errno.ENOSPC, errno.EDQUOT)
        assert ("disk is full" if full else os.strerror(number)) in str(caught.value)
        assert caught.value.hint
        assert not place.log.exists()
        assert place.seen() == 7
        assert not (place.folder / "backup.term.new").exists()


def test_a_file_size_limit_is_reported(place: Place) -> None:
    """This makes a write of a real process fail without root and without a full disk."""
    done = subprocess.run(
        place.words(7, "true"),
        env=environment(PYTHONDONTWRITEBYTECODE="1"),
        capture_output=True,
        text=True,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY)),
        check=False,
    )
    assert done.returncode == 8
    assert "File too large" in done.stderr
    assert place.seen() == 0


@pytest.mark.slow
def test_a_full_disk_refuses_a_new_term_but_allows_the_recorded_one(place: Place) -> None:
    with mounted(place.folder / "disk", "-t", "tmpfs", "-o", "size=64k", "none") as disk:
        place.state = Path(disk) / "backup.term"
        assert place.run(7).returncode == 0
        fill(disk)
        done = place.run(9, "touch", str(place.log))
        assert done.returncode == 8
        assert "the disk is full" in done.stderr
        assert not place.log.exists()
        # Checks that write nothing still work, with the recorded term.
        assert place.run(6, "true").returncode == 3
        assert place.run(7, "true").returncode == 0
        make_room(disk)
        assert place.run(9, "true").returncode == 0


# Damaged and foreign files


GOOD = state_file._encode(GuardState(7, "backup"))


@pytest.mark.parametrize(
    ("data", "complaint"),
    [
        (b"", "is empty"),
        (b"7\n", "was not written by polity guard"),
        (b"\x00" * len(GOOD), "was not written by polity guard"),
        (b"\xff" * 5000, "was not written by polity guard"),
        (GOOD[:-2], "is damaged"),
        (GOOD[:30], "is damaged"),
        (GOOD + b"x\n", "is damaged"),
        (GOOD.replace(b"term 7", b"term 6"), "is damaged"),
        (GOOD.replace(b"term 7", b"term 07"), "is damaged"),
        (GOOD.replace(b"backup", b"backun"), "is damaged"),
        (state_file._encode(GuardState(0)), "is damaged"),
        (state_file._encode(GuardState(MAX_TERM + 1)), "is damaged"),
        (b"polity guard 2\nterm 9\n", "has version 2"),
        (b"polity guard x\nterm 9\n", "is damaged"),
    ],
    ids=range(14),
)
def test_a_damaged_or_foreign_file_is_refused_and_kept(place: Place, data: bytes, complaint: str) -> None:
    place.state.write_bytes(data)
    with pytest.raises(GuardError, match=complaint) as caught:
        guard.run(str(place.state), 9, None, ["touch", str(place.log)], wait_s=0, on_wait=ignore)
    assert caught.value.exit_code == 8
    assert caught.value.hint
    assert not place.log.exists()
    assert place.state.read_bytes() == data
    with pytest.raises(GuardError, match=complaint):
        state_file.read(str(place.state))


def test_any_flipped_bit_is_detected(place: Place) -> None:
    for place_of_byte in range(len(GOOD)):
        for bit in range(8):
            data = bytearray(GOOD)
            data[place_of_byte] ^= 1 << bit
            with pytest.raises(GuardError):
                state_file._decode(bytes(data), "x")


def test_the_command_reports_a_damaged_file(place: Place) -> None:
    place.state.write_bytes(GOOD[:-2])
    for done in (place.run(9, "true"), place.run(None, options=("--show",))):
        assert done.returncode == 8
        assert f"polity: {place.state} is damaged, so the highest term is not known" in done.stderr
    assert json_of(place.run(9, options=("--json",)))["outcome"] == "error"


def test_only_regular_files_are_accepted(place: Place) -> None:
    pipe = place.folder / "pipe"
    os.mkfifo(pipe)
    for path in (str(pipe), str(place.folder), os.devnull):
        with pytest.raises(GuardError, match="is not a regular file"):
            guard.check(path, 7, None, wait_s=0, on_wait=ignore)


def test_a_missing_folder_is_reported(place: Place) -> None:
    place.state = place.folder / "none" / "backup.term"
    done = place.run(7, "true")
    assert done.returncode == 8
    assert f"the directory {place.folder}/none for the state file does not exist" in done.stderr
    assert place.run(None, options=("--show",)).returncode == 8


def test_a_symbolic_link_is_followed_and_kept(place: Place) -> None:
    """Both names must share one lock, so the lock is beside the real file."""
    there = place.folder / "there"
    there.mkdir()
    real, link = there / "real.term", place.state
    link.symlink_to(real)
    assert place.run(7).returncode == 0
    assert link.is_symlink()
    assert real.is_file()
    place.sleeper(7)
    place.state = real
    assert place.run(7, "true", options=("--wait", "0")).returncode == 5


def test_a_link_to_itself_is_reported(place: Place) -> None:
    place.state.symlink_to(place.state)
    done = place.run(7, "true")
    assert done.returncode == 8
    assert "symbolic links" in done.stderr


def test_a_link_in_place_of_the_lock_file_is_refused(place: Place) -> None:
    (place.folder / "backup.term.lock").symlink_to(place.folder / "elsewhere")
    assert place.run(7, "true").returncode == 8
    assert not (place.folder / "elsewhere").exists()


def test_a_lock_file_that_stays_locked_is_reported(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guard, "_LOCK_TIMEOUT_S", 0.1)
    held = locks.acquire(f"{place.state}.lock")
    assert held is not None
    with pytest.raises(GuardBusy, match="holds the lock") as caught:
        guard.check(str(place.state), 7, None, wait_s=0, on_wait=ignore)
    assert "fuser" in caught.value.hint
    os.close(held)
