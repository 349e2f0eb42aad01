"""The locks and the files of runs on one node."""

import hashlib
import json
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.errors import BadConfiguration
from polity_cli.roles.run import run_locks
from polity_cli.roles.run.lender import RunFileService


def test_a_run_locks_its_role_and_records_it_in_the_run_file(tmp_path: Path) -> None:
    place, spec = (str(tmp_path / "new"), "polity", "n1"), r'the "nightly" \ job é'
    first = run_locks.lock_run(*place, spec, agent=str(tmp_path))
    assert first is not None
    assert run_locks.lock_run(*place, spec, agent=str(tmp_path)) is None
    other = run_locks.lock_run(*place, "another job", agent=str(tmp_path))
    assert other is not None
    first.write(spec, 7)
    assert list(run_locks.orphans(*place)) == [], "its run is alive"
    first.close()
    other.close()
    assert [(role, term) for role, term, _ in run_locks.orphans(*place)] == [(spec, 7)]
    for _, _, left in run_locks.orphans(*place):
        assert run_locks.lock_run(*place, spec, agent=str(tmp_path)) is None, (
            "`orphans` holds the lock meanwhile"
        )
        left.clear()
    assert list(run_locks.orphans(*place)) == []
    assert list(run_locks.orphans(str(tmp_path / "none"), "polity", "n1")) == []
    name = f"polity@n1.{hashlib.sha256(spec.encode()).hexdigest()[:16]}.run"
    assert name in os.listdir(place[0]), "earlier versions have the same names"
    assert [len(run_locks.paths(*place)), run_locks.paths(place[0], "polity", "n2")] == [2, []]


def test_nodes_with_similar_names_do_not_share_run_files(tmp_path: Path) -> None:
    names = ["db1", "db1.example", "db1.0123456789abcdef", "rack/1", "n" * 128]
    for term, name in enumerate(names, 1):
        lock = run_locks.lock_run(str(tmp_path), "polity", name, "job", agent=name)
        assert lock is not None
        lock.write("job", term)
        lock.close()
    for term, name in enumerate(names, 1):
        assert [found[:2] for found in run_locks.orphans(str(tmp_path), "polity", name)] == [("job", term)]


def test_a_hook_checks_a_leftover_role_twice_a_minute(tmp_path: Path) -> None:
    place = str(tmp_path), "polity", "n1"
    lock = run_locks.lock_run(*place, "job", agent=str(tmp_path))
    assert lock is not None
    (path,) = run_locks.paths(*place)
    lock.write("job", 7)
    os.utime(path, (0, 0))
    assert not run_locks.is_left_behind(path), "its run is alive"
    lock.close()
    assert run_locks.is_left_behind(path)
    assert not run_locks.is_left_behind(path), "it was checked just now"
    lock = run_locks.lock_run(*place, "job", agent=str(tmp_path))
    assert lock is not None
    lock.clear()
    lock.close()
    os.utime(path, (0, 0))
    assert not run_locks.is_left_behind(path), "nothing is held"
    assert not run_locks.is_left_behind(f"{path}.none")


def test_a_run_is_active_only_while_its_runner_is_alive(tmp_path: Path) -> None:
    place, agent = ("polity", "n1", "job"), str(tmp_path)
    assert not run_locks.has_runner(*place, agent=agent)
    lock = run_locks.lock_run(str(tmp_path), *place, agent=agent)
    assert lock is not None
    assert run_locks.has_runner(*place, agent=agent), "even before it holds the role"
    assert not run_locks.has_runner("polity", "n1", "another job", agent=agent)
    with subprocess.Popen(["sleep", "60"], pass_fds=lock.fds) as other:
        try:
            lock.close()
            assert not run_locks.has_runner(*place, agent=agent)
            assert run_locks.lock_run(str(tmp_path / "mine"), *place, agent=agent) is None, (
                "another process still has the lock"
            )
        finally:
            other.kill()
    lock = run_locks.lock_run(str(tmp_path), *place, agent=agent)
    assert lock is not None
    lock.close()


@pytest.mark.parametrize("garbage", [b"", b"\0" * 40, b"{", b"[]", json.dumps({"role": "job"}).encode()])
def test_a_damaged_run_file_names_no_role(tmp_path: Path, garbage: bytes) -> None:
    place = str(tmp_path), "polity", "n1"
    lock = run_locks.lock_run(*place, "job", agent=str(tmp_path))
    assert lock is not None
    lock.close()
    Path(run_locks.paths(*place)[0]).write_bytes(garbage)
    assert list(run_locks.orphans(*place)) == []


def test_a_state_directory_that_cannot_be_made_is_bad_configuration(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(BadConfiguration, match="cannot be written"):
        run_locks.lock_run(str(tmp_path / "file"), "polity", "n1", "job", agent=str(tmp_path))


def test_only_a_file_that_is_empty_unlocked_and_old_is_removed(tmp_path: Path) -> None:
    place = str(tmp_path), "polity", "n1"
    taken = {it: run_locks.lock_run(*place, it, agent=str(tmp_path)) for it in ("old", "new", "left", "busy")}
    taken["left"].write("left", 3)
    for role, lock in taken.items():
        if role != "new":
            os.utime(lock.path, (0, 0))
        if role != "busy":
            lock.close()
    assert [role for role, _, _ in run_locks.orphans(*place)] == ["left"]
    assert [role for role, lock in taken.items() if not os.path.exists(lock.path)] == ["old"]
    taken["busy"].close()


def test_a_run_file_from_the_agent_is_reopened_if_it_was_removed_before_locking(tmp_path: Path) -> None:
    path, lent = tmp_path / "lent", []

    def borrow(role: str) -> int:
        lent.append(os.open(path, os.O_RDWR | os.O_CREAT))
        if len(lent) == 1:
            path.unlink()
        return lent[-1]

    agent_files = SimpleNamespace(borrow=borrow, has_agent=True)
    lock = run_locks.lock_run(
        str(tmp_path), "polity", "n1", "job", agent=str(tmp_path), agent_files=agent_files
    )
    lock.write("job", 3)
    lock.close()
    assert b"job" in path.read_bytes()


def test_a_run_file_from_the_agent_bypasses_one_frozen_hold_and_excludes_all_others(tmp_path: Path) -> None:
    place = str(tmp_path / "own"), "polity", "n1", "job"
    agent = RunFileService(str(tmp_path), "polity", "n1")

    def borrow(role: str) -> int:
        with agent.open_run_file(role) as file:
            return os.dup(file.fileno())

    options = {"agent": str(tmp_path), "agent_files": SimpleNamespace(borrow=borrow, has_agent=True)}
    frozen = run_locks.lock_run(*place, is_block=True, **options)
    frozen.write("job", 3)
    assert run_locks.term_of_block(*place, **options) == 3
    spare = run_locks.lock_run(*place, is_block=True, passes_frozen=True, **options)
    spare.write("job", 5)
    assert run_locks.lock_run(*place, passes_frozen=True, **options) is None
    frozen.close()
    assert (run_locks.lock_run(*place, **options), run_locks.term_of_block(*place, **options)) == (None, 5)
    spare.close()
    assert ("job", 5) in [left[:2] for left in run_locks.orphans(str(tmp_path), "polity", "n1")]
