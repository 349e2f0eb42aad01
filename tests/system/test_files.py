"""Durable file writes. The tests of the guard and of the outbox check the order of the steps."""

import errno
import os

import pytest

from polity_cli.system import files


def test_create_writes_a_new_file_and_refuses_an_existing_one(tmp_path):
    path = tmp_path / "list"
    files.create(str(path), b"first")
    with pytest.raises(FileExistsError):
        files.create(str(path), b"second")
    assert path.read_bytes() == b"first"


def test_create_removes_a_file_that_it_cannot_complete(tmp_path, monkeypatch):
    def full(fd):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space left"):
        files.create(str(tmp_path / "list"), b"first")
    assert list(tmp_path.iterdir()) == []


def test_a_path_may_be_relative_to_the_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files.create("list", b"first")
    files.sync("list")
    files.replace("list", b"second", 0o600)
    assert (tmp_path / "list").read_bytes() == b"second"


def test_create_continues_after_a_short_write(tmp_path, monkeypatch):
    write = os.write
    monkeypatch.setattr(os, "write", lambda fd, data: write(fd, data[:3]))
    files.replace(str(tmp_path / "list"), b"0123456789", 0o600)
    assert (tmp_path / "list").read_bytes() == b"0123456789"


def test_replace_works_in_a_folder_that_cannot_be_read(tmp_path, monkeypatch):
    shipped, synced = os.open, []

    def unreadable(path, flags, mode=0o777):
        if os.path.isdir(path):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        return shipped(path, flags, mode)

    monkeypatch.setattr(os, "open", unreadable)
    monkeypatch.setattr(os, "sync", lambda: synced.append((tmp_path / "list").read_bytes()))
    files.replace(str(tmp_path / "list"), b"first", 0o600)
    assert synced == [b"first"]
