"""The checker of writes accepts correct histories, and reports each kind of lost or misplaced write."""

from collections import defaultdict

import pytest

from tests.real.hosts.outages import workload
from tests.real.hosts.outages.workload import SHARED
from tests.real.hosts.outages.writes import Write, WriteChecker

SERVER = Write("db1", "db", "first", "", SHARED)
RESTARTED = SERVER._replace(run="second")
SUCCESSOR = Write("db2", "db", "third", "", SHARED)
DUMP = Write("db1", "dump", "dump", "", SHARED)
BACKUP = Write("db1", "cold", "backup", "", SHARED)
RESTORE = Write("db1", "restore", "restore", "", SHARED)
WEB = Write("db2", "web", "web", "", "db2")


def claims(checker, history):
    """Check a history in which every record has reached its disk."""
    writes = [write._replace(record=str(number)) for number, write in enumerate(history)]
    records = defaultdict(list)
    for write in writes:
        records[write.disk].append(write.record)
    return [finding[:2] for finding in checker.check(writes, records)]


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ([SERVER, DUMP, WEB, SERVER, DUMP, SUCCESSOR, WEB, RESTARTED], []),
        ([SERVER, SUCCESSOR, SERVER], ["W2"]),
        ([SERVER, DUMP, SUCCESSOR, DUMP, SUCCESSOR], ["W2"]),
        ([DUMP, SUCCESSOR, RESTARTED, DUMP], ["W2"]),
        ([SERVER, BACKUP, WEB, DUMP, BACKUP, RESTARTED, BACKUP._replace(run="next")], []),
        ([SERVER, BACKUP, RESTARTED, BACKUP], ["W3"]),
        ([SERVER, RESTORE, RESTORE, SUCCESSOR], []),
        ([RESTORE, SERVER, RESTORE], ["W3"]),
        ([BACKUP._replace(disk="db1"), SUCCESSOR._replace(disk="db2"), BACKUP._replace(disk="db1")], []),
    ],
)
def test_the_order_of_writes_is_checked_in_one_pass_or_incrementally(history, expected):
    assert claims(WriteChecker(), history) == expected
    checker = WriteChecker()
    assert [claim for write in history for claim in claims(checker, [write])] == expected


@pytest.mark.parametrize(("records", "place"), [({"db1": ["7"]}, "the root disk of db1"), ({}, "no disk")])
def test_a_write_that_misses_its_disk_is_reported(records, place):
    findings = WriteChecker().check([DUMP._replace(record="7")], records)
    assert findings == [f"W1: a write of dump on db1 is on {place} instead of the shared disk"]


def test_a_write_may_appear_on_disk_before_its_journal_entry():
    checker = WriteChecker()
    assert checker.check([], {SHARED: ["7"]}) == []
    assert checker.check([DUMP._replace(record="7")], {}) == []


@pytest.mark.parametrize(("saver", "expected"), [(SERVER, []), (RESTARTED, ["W4"])])
def test_only_the_final_save_of_the_stopped_process_counts(saver, expected):
    checker = WriteChecker()
    claims(checker, [SERVER])
    runs = dict(checker.latest_runs)
    claims(checker, [saver._replace(kind="final")])
    assert [finding[:2] for finding in checker.check_saved(runs)] == expected


def test_a_writer_lists_only_its_successful_writes_in_the_journal(monkeypatch, tmp_path):
    journal = tmp_path / "journal"
    folder = tmp_path / "data"
    monkeypatch.setattr(workload, "JOURNAL", journal)
    monkeypatch.setattr(workload, "_DATA_FOLDER", folder)
    monkeypatch.setattr(workload, "_MOUNT_DROP_IN", tmp_path)
    writer = workload.Writer("db")
    assert not writer.write()
    folder.mkdir()
    assert writer.write()

    (line,) = journal.read_text().splitlines()
    records = {SHARED: (folder / "records").read_text().split()}
    assert WriteChecker().check([Write(*line.split())], records) == []
