"""A large state file is appended to, and still loses no change in a crash."""

import json
import os
import shutil
from contextlib import closing
from random import Random

import pytest

from polity_cli.errors import BadConfiguration
from polity_cli.roles.watch import sink_state, state_file
from polity_cli.roles.watch.outbox import Outbox, pending_changes
from polity_cli.system import files
from tests.support.watching import add

SINKS = "a", "b"


@pytest.fixture(autouse=True)
def without_syncs(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "state"


@pytest.fixture
def outbox(path):
    """Its next updates are appended."""
    with closing(Outbox(str(path), SINKS)) as outbox:
        outbox.set_polity("98a5")
        outbox.mark_complete([f"invoice-{number}" for number in range(500)])
        yield outbox


def contents(outbox):
    return [(outbox.pending(sink), outbox.delivered(sink)) for sink in SINKS]


def after_a_crash(path, length=None):
    copy = path.with_name("copy")
    copy.write_bytes(path.read_bytes()[:length])
    return closing(Outbox(str(copy), SINKS))


def test_four_times_the_roles_write_about_four_times_as_much(tmp_path, monkeypatch):
    sizes = []
    replace, append = files.replace, state_file.StateFile.append
    monkeypatch.setattr(files, "replace", lambda *args: sizes.append(len(args[1])) or replace(*args))
    monkeypatch.setattr(
        state_file.StateFile,
        "append",
        lambda file, line: sizes.append(len(json.dumps(line))) or append(file, line),
    )

    def written(count):
        sizes.clear()
        with closing(Outbox(str(tmp_path / str(count)), ["a"])) as outbox:
            for number in range(count):
                add(outbox, f"invoice-{number}", 2)
            for change in outbox.pending("a"):
                outbox.mark_delivered("a", change)
        return sum(sizes)

    assert written(2000) < 6 * written(500)


def test_the_file_has_every_update_as_soon_as_it_returns(outbox, path, monkeypatch):
    monkeypatch.setattr(sink_state, "MAX_PENDING", 10)
    rng, cluster_id, line_counts = Random(1), "98a5", set()
    for term in range(1, 400):
        sink = rng.choice(SINKS)
        if rng.random() < 0.6 or not outbox.pending(sink):
            cluster_id = "beef" if term > 300 else cluster_id
            add(outbox, rng.choice("xyz"), term, cluster_id=cluster_id)
        else:
            outbox.mark_delivered(sink, rng.choice(outbox.pending(sink)))
        line_counts.add(path.read_text().count("\n"))
        with after_a_crash(path) as restarted:
            assert contents(restarted) == contents(outbox)
    assert outbox.dropped
    assert 10 < max(line_counts) < 100


def test_an_update_is_synced_before_it_returns(outbox, path, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda _: synced.append(path.read_text()))
    add(outbox, "backup", 1, cluster_id="98a5")
    assert synced == [path.read_text()]


def test_an_incomplete_last_line_is_ignored_and_later_overwritten(outbox, path):
    add(outbox, "backup", 1, cluster_id="98a5")
    before, length = contents(outbox), path.stat().st_size
    add(outbox, "счёт", 1, cluster_id="98a5")
    for cut in range(length, path.stat().st_size, 17):
        with after_a_crash(path, cut) as restarted:
            assert contents(restarted) == before
            add(restarted, "report", 1, cluster_id="98a5")
            assert len(state_file.read(str(path.with_name("copy"))).sinks["a"].pending) == 2


def test_a_damaged_line_before_the_last_is_an_error(outbox, path):
    for term in (1, 2):
        add(outbox, "backup", term, cluster_id="98a5")
    path.write_text(path.read_text().replace('\n{"added"', "\n{added", 1))
    with pytest.raises(BadConfiguration, match="is damaged"):
        after_a_crash(path)


def test_nothing_is_appended_to_a_line_that_failed(outbox, path, monkeypatch):
    def fail(fd):
        os.ftruncate(fd, path.stat().st_size - 5)
        raise OSError(28, os.strerror(28))

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        with pytest.raises(BadConfiguration, match="No space left"):
            add(outbox, "backup", 1, cluster_id="98a5")
    assert outbox.pending("a") == ()
    for term in (1, 2):
        add(outbox, "backup", term, cluster_id="98a5")
    with after_a_crash(path) as restarted:
        assert contents(restarted) == contents(outbox)


def test_a_removed_file_is_written_again(outbox, path):
    path.unlink()
    add(outbox, "backup", 1, cluster_id="98a5")
    with after_a_crash(path) as restarted:
        assert contents(restarted) == contents(outbox)


def test_a_closed_file_is_one_object_as_earlier_releases_expect(outbox, path):
    add(outbox, "backup", 1, cluster_id="98a5")
    outbox.close()
    assert [change["role"] for change in json.loads(path.read_text())["sinks"]["a"]["pending"]] == ["backup"]


def test_pending_changes_are_counted_in_the_file_only_for_another_process(outbox, path, monkeypatch):
    add(outbox, "backup", 1, cluster_id="98a5")
    assert pending_changes(shutil.copy(path, path.with_name("copy"))) == {"a": 1, "b": 1}
    monkeypatch.setattr(state_file, "read", None)
    assert pending_changes(str(path)) == {"a": 1, "b": 1}
