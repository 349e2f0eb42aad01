"""The outbox: no change is lost, whatever happens to the process and the disk."""

import json
import os
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.core.client.addresses import Contact
from polity_cli.errors import BadConfiguration, Busy
from polity_cli.roles.watch import sink_state
from polity_cli.roles.watch.outbox import Outbox
from tests.support.watching import POLITY, add


def terms(outbox: Outbox, sink: str) -> list[tuple[str, int, int]]:
    return [(c.role, c.previous_term, c.term) for c in outbox.pending(sink)]


def reopened(outbox: Outbox, path: Path, *sinks: str) -> Outbox:
    """The outbox as a new process reads it."""
    outbox.close()
    return Outbox(str(path), sinks or ("a", "b"))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "deep" / "state"


def test_a_change_is_pending_for_each_sink_until_it_is_delivered(path: Path) -> None:
    outbox = Outbox(str(path), ("a", "b"))
    assert add(outbox, "backup", 3)
    assert terms(outbox, "a") == terms(outbox, "b") == [("backup", 0, 3)]
    outbox.mark_delivered("a", outbox.pending("a")[0])
    outbox = reopened(outbox, path)
    assert (terms(outbox, "a"), terms(outbox, "b")) == ([], [("backup", 0, 3)])
    assert outbox.delivered("a") == {"backup": 3}
    assert outbox.delivered("b") == {}
    assert outbox.polity == POLITY


def test_only_newer_terms_are_added_and_each_change_has_its_previous_term(path: Path) -> None:
    outbox = Outbox(str(path), ("a",))
    assert add(outbox, "backup", 3)
    assert not add(outbox, "backup", 3)
    assert not add(outbox, "backup", 2)
    assert add(outbox, "backup", 7)
    assert add(outbox, "primary", 1)
    outbox = reopened(outbox, path, "a")
    assert not add(outbox, "backup", 7)
    assert terms(outbox, "a") == [("backup", 0, 3), ("backup", 3, 7), ("primary", 0, 1)]
    assert [outbox.last_term(POLITY, role) for role in ("backup", "primary")] == [7, 1]


def test_the_since_option_applies_only_to_roles_that_are_not_in_the_file(path: Path) -> None:
    outbox = Outbox(str(path), ("a",), {"backup": 4})
    assert not add(outbox, "backup", 4)
    assert add(outbox, "backup", 5)
    outbox.mark_delivered("a", outbox.pending("a")[0])
    outbox.close()
    outbox = Outbox(str(path), ("a",), {"backup": 1, "primary": 2})
    assert not add(outbox, "backup", 5)
    assert not add(outbox, "primary", 2)
    assert add(outbox, "primary", 3)
    assert terms(outbox, "a") == [("primary", 2, 3)]


def test_the_since_option_matches_any_form_of_a_name_stored_by_an_earlier_version(path: Path) -> None:
    stored = ("cafe\u0301", "web\u200b")
    outbox = Outbox(str(path), ("a",), {"café": 4, "web": 4, "new": 4})
    for role in stored:
        assert outbox.last_term(POLITY, role) == 4
        assert not add(outbox, role, 4)
    outbox.mark_complete(())
    outbox = reopened(outbox, path, "a")
    for role in (*stored, "new"):
        assert not add(outbox, role, 4), "the file knows it by now"
        assert add(outbox, role, 5)


def test_a_new_sink_starts_with_the_present_state_and_a_returning_one_continues(path: Path) -> None:
    outbox = Outbox(str(path), ("a",))
    add(outbox, "backup", 1)
    outbox.mark_delivered("a", outbox.pending("a")[0])
    add(outbox, "backup", 2)
    outbox = reopened(outbox, path, "b")
    assert outbox.last_term(POLITY, "backup") is None, "b knows no role yet"
    add(outbox, "backup", 2)
    assert terms(outbox, "b") == [("backup", 0, 2)]
    outbox = reopened(outbox, path, "a", "b")
    assert terms(outbox, "a") == [("backup", 1, 2)]
    assert terms(outbox, "b") == [("backup", 0, 2)]


def test_in_a_new_cluster_terms_restart_and_pending_changes_are_kept(path: Path) -> None:
    outbox = Outbox(str(path), ("a",))
    add(outbox, "backup", 7)
    outbox.mark_delivered("a", outbox.pending("a")[0])
    add(outbox, "backup", 8)
    assert add(outbox, "backup", 1, cluster_id="beef")
    assert [(c.polity, c.term) for c in outbox.pending("a")] == [(POLITY, 8), ("beef", 1)]
    outbox = reopened(outbox, path, "a")
    outbox.mark_delivered("a", outbox.pending("a")[0])
    assert outbox.delivered("a") == {}, "term 8 was another polity's"
    assert not add(outbox, "backup", 1, cluster_id="beef")
    assert add(outbox, "backup", 2, cluster_id="beef")


def test_in_a_new_cluster_terms_restart_for_unused_sinks_too(path: Path) -> None:
    outbox = Outbox(str(path), ("a", "b"))
    add(outbox, "backup", 57)
    for sink in ("a", "b"):
        outbox.mark_delivered(sink, outbox.pending(sink)[0])
    outbox = reopened(outbox, path, "b")
    assert add(outbox, "backup", 1, cluster_id="beef")
    outbox = reopened(outbox, path, "a", "b")
    assert outbox.delivered("a") == {}
    add(outbox, "backup", 1, cluster_id="beef")
    assert terms(outbox, "a") == [("backup", 0, 1)]


def test_the_last_term_is_that_of_the_sink_that_is_furthest_behind(path: Path) -> None:
    """The poller asks the voters for the terms after it. New sinks do not need them."""
    outbox = Outbox(str(path), ("a",))
    assert outbox.last_term(POLITY, "backup") is None
    add(outbox, "backup", 5)
    outbox = reopened(outbox, path, "b")
    add(outbox, "backup", 7)
    outbox = reopened(outbox, path, "a", "b", "c")
    assert outbox.last_term(POLITY, "backup") == 5
    assert outbox.last_term("beef", "backup") is outbox.last_term(POLITY, "primary") is None
    for term in (6, 7, 8):
        outbox.add(POLITY, "backup", term, "n1", seen="then", node="n9", is_past=term < 8)
    assert [terms(outbox, sink)[-1] for sink in "abc"] == [
        ("backup", 7, 8),
        ("backup", 7, 8),
        ("backup", 0, 8),
    ]
    assert [len(terms(outbox, sink)) for sink in "abc"] == [4, 2, 1]


def test_without_a_file_changes_are_kept_in_memory() -> None:
    outbox = Outbox(None, ("a",), {"backup": 1})
    assert add(outbox, "backup", 2)
    outbox.mark_delivered("a", outbox.pending("a")[0])
    assert outbox.delivered("a") == {"backup": 2}


def test_two_watchers_cannot_share_a_file(path: Path) -> None:
    outbox = Outbox(str(path), ("a",))
    with pytest.raises(Busy) as caught:
        Outbox(str(path), ("a",))
    assert "fuser" in caught.value.hint
    outbox.close()
    Outbox(str(path), ("a",)).close()


def test_a_change_that_cannot_be_written_is_not_added(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    outbox = Outbox(str(path), ("a",))
    add(outbox, "backup", 1)

    def full(*args: object) -> int:
        raise OSError(28, os.strerror(28))

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", full)
        with pytest.raises(BadConfiguration, match="No space left") as caught:
            add(outbox, "backup", 2)
        assert caught.value.hint
        assert terms(outbox, "a") == [("backup", 0, 1)]
        with pytest.raises(BadConfiguration):
            outbox.mark_delivered("a", outbox.pending("a")[0])
        assert terms(outbox, "a") == [], "it was delivered nevertheless"
    assert not list(path.parent.glob("*.new"))
    assert add(outbox, "backup", 2)
    outbox = reopened(outbox, path, "a")
    assert terms(outbox, "a") == [("backup", 1, 2)]
    assert outbox.delivered("a") == {"backup": 1}, "written with the next change"


def test_the_file_is_replaced_by_one_that_is_already_on_the_disk(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps: list[str] = []
    synced, renamed = os.fsync, os.rename

    def fsync(fd: int) -> None:
        steps.append("sync folder" if os.path.isdir(f"/proc/self/fd/{fd}") else "sync")
        synced(fd)

    def rename(old: str, new: str) -> None:
        steps.append("rename")
        renamed(old, new)

    outbox = Outbox(str(path), ("a",))
    monkeypatch.setattr(os, "fsync", fsync)
    monkeypatch.setattr(os, "rename", rename)
    add(outbox, "backup", 1)
    assert steps == ["sync", "rename", "sync folder"]
    assert path.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    "text",
    [
        "",
        "nonsense",
        "[]",
        '{"version": 1}',
        '{"version": 1, "polity": "x", "sinks": {"a": {"delivered": {"r": -1}, "pending": []}}}',
        '{"version": 1, "polity": "x", "sinks": {"a": {"delivered": {}, "pending": [{"role": "r"}]}}}',
        '{"version": 1, "polity": "x", "sinks": {"a": {"delivered": {}, "pending": {}}}}',
        '{"version": 1, "polity": "x", "sinks": {"a": []}}',
    ],
)
def test_a_damaged_file_is_an_error_and_stays_as_it_is(path: Path, text: str) -> None:
    path.parent.mkdir()
    path.write_text(text)
    with pytest.raises(BadConfiguration, match="is damaged") as caught:
        Outbox(str(path), ("a",))
    assert "move it away" in caught.value.hint
    assert path.read_text() == text
    path.unlink()
    Outbox(str(path), ("a",)).close()  # the lock was released


def test_a_newer_version_is_an_error(path: Path) -> None:
    path.parent.mkdir()
    path.write_text(json.dumps({"version": 2}))
    with pytest.raises(BadConfiguration, match="has version 2"):
        Outbox(str(path), ("a",))


def test_an_error_names_a_folder_that_cannot_be_used(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(BadConfiguration, match="file/state"):
        Outbox(str(tmp_path / "file" / "state"), ("a",))


def test_superseded_changes_are_dropped_when_too_many_are_pending(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sink_state, "MAX_PENDING", 3)
    outbox = Outbox(str(path), ("a",))
    add(outbox, "once", 1)
    for term in range(1, 5):
        add(outbox, "backup", term)
    assert terms(outbox, "a") == [("once", 0, 1), ("backup", 0, 3), ("backup", 3, 4)]
    assert outbox.dropped == 2
    for role in ("x", "y"):
        add(outbox, role, 1)
    assert [role for role, *_ in terms(outbox, "a")] == ["once", "backup", "x", "y"]
    assert outbox.dropped == 3, "the newest of each role is never dropped"


def test_an_abandoned_sink_gets_no_more_changes_until_a_restart(path: Path) -> None:
    outbox = Outbox(str(path), ("a", "b"))
    add(outbox, "backup", 1)
    outbox.abandon("a")
    add(outbox, "backup", 2)
    assert terms(outbox, "a") == []
    outbox = reopened(outbox, path)
    assert terms(outbox, "a") == [("backup", 0, 1)]


def test_a_delivery_finishing_after_close_does_not_overwrite_the_saved_queue(path: Path) -> None:
    late = Outbox(str(path), ("a",))
    add(late, "backup", 1)
    late.close()
    outbox = Outbox(str(path), ("a",))
    add(outbox, "backup", 2)
    late.mark_delivered("a", late.pending("a")[0])
    outbox = reopened(outbox, path, "a")
    assert terms(outbox, "a") == [("backup", 0, 1), ("backup", 1, 2)]


@pytest.mark.parametrize("named", [(), ("fresh",)])
def test_a_new_role_is_reported_from_its_first_term_on(path: Path, named: tuple[str, ...]) -> None:
    """But not to a sink that does not know all roles, and not in another polity."""
    outbox = Outbox(str(path), ("a",))
    add(outbox, "backup", 7)
    outbox.mark_complete(named)
    outbox = reopened(outbox, path, "a", "b")
    assert outbox.last_term(POLITY, "fresh") == 0
    assert outbox.last_term(POLITY, "other") == (None if named else 0)
    for term in (1, 2):
        outbox.add(POLITY, "fresh", term, "n1", seen="then", node="n9", is_past=term < 2)
    assert terms(outbox, "a") == [("backup", 0, 7), ("fresh", 0, 1), ("fresh", 1, 2)]
    assert terms(outbox, "b") == [("fresh", 0, 2)]
    add(outbox, "backup", 1, cluster_id="beef")
    assert outbox.last_term("beef", "fresh") is None


def test_an_update_without_a_change_writes_nothing(path: Path) -> None:
    outbox = Outbox(str(path), ("a",))
    outbox.mark_complete(())
    written = path.stat()
    outbox.mark_complete(())
    assert path.stat().st_ino == written.st_ino


def test_a_relative_path_in_a_removed_folder_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "gone").mkdir()
    monkeypatch.chdir(tmp_path / "gone")
    (tmp_path / "gone").rmdir()
    with pytest.raises(BadConfiguration, match="changes in relative: No such file"):
        Outbox("relative", ("exec",))


def test_addresses_survive_a_restart(tmp_path):
    path, contact = str(tmp_path / "state"), Contact("192.0.2.1", {"port": "5432"})
    with closing(Outbox(path, ["exec"])) as outbox:
        outbox.add(POLITY, "backup", 2, None, seen="now", node="n9")
        outbox.add(POLITY, "backup", 3, "n1", seen="now", node="n9", contact=contact)
    with closing(Outbox(path, ["exec"])) as outbox:
        assert [(c.address, c.tags) for c in outbox.pending("exec")] == [(None, {}), contact]
