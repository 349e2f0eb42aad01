"""Locks between processes."""

import os
import subprocess
import sys
import threading
from time import monotonic

import pytest

from polity_cli.system import locks


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "x.lock")


def test_a_lock_excludes_others_until_its_descriptor_is_closed(path):
    assert not locks.is_locked(path)
    held = locks.acquire(path)
    assert locks.acquire(path) is None
    assert locks.is_locked(path)
    os.close(held)
    assert not locks.is_locked(path)
    os.close(locks.acquire(path))


def test_acquire_waits_until_the_lock_is_free_or_the_time_is_over(path):
    held = locks.acquire(path)
    began_s = monotonic()
    assert locks.acquire(path, 0.1) is None
    assert monotonic() - began_s >= 0.1
    threading.Timer(0.1, os.close, [held]).start()
    os.close(locks.acquire(path, 30))


def test_the_caller_can_give_up_before_the_time_is_over(path):
    held = locks.acquire(path)
    assert locks.acquire(path, 60, give_up=lambda fd: os.path.sameopenfile(fd, held)) is None
    os.close(held)


def test_a_child_that_inherits_the_descriptor_keeps_the_lock_until_it_is_released(path):
    held = locks.acquire(path)
    copy = os.dup(held)
    child = subprocess.Popen([sys.executable, "-S", "-c", "input()"], stdin=subprocess.PIPE, pass_fds=[held])
    os.close(held)
    assert locks.is_locked(path)
    locks.release(copy)
    assert not locks.is_locked(path)
    child.communicate(b"\n")


def test_a_file_removed_during_the_wait_is_not_used_as_the_lock(path):
    held = locks.acquire(path)

    def remove(fd):
        os.unlink(path)
        os.close(held)
        return False

    fd = locks.acquire(path, 30, give_up=remove)
    assert os.path.samestat(os.fstat(fd), os.stat(path))
    os.close(fd)


def test_a_file_is_made_only_if_the_flags_say_so(path):
    with pytest.raises(FileNotFoundError):
        locks.acquire(path, flags=os.O_RDWR)
    os.close(locks.acquire(path, mode=0o640))
    assert os.stat(path).st_mode & 0o777 == 0o640


def test_neither_a_link_nor_a_pipe_in_place_of_the_file_does_harm(path, tmp_path):
    os.symlink(tmp_path / "elsewhere", path)
    with pytest.raises(OSError, match="symbolic"):
        locks.acquire(path)
    assert os.listdir(tmp_path) == ["x.lock"]
    os.unlink(path)
    os.mkfifo(path)
    os.close(locks.acquire(path, flags=os.O_RDONLY | os.O_CREAT))
