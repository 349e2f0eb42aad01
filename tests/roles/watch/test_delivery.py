"""Delivery workers: in order, at least once, again after failures, and independent of each other."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from polity_cli.roles.watch.delivery import DeliveryWorker
from polity_cli.roles.watch.outbox import Outbox, RoleChange
from polity_cli.roles.watch.sinks import DeliveryFailed, SinkClosed
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source
from tests.support.watching import FakeSink, add, until


@contextmanager
def serving(*sinks: FakeSink, outbox: Outbox, first_retry_s: float = 0.01) -> Iterator[list[DeliveryWorker]]:
    stop = Stop()
    workers = [
        DeliveryWorker(
            sink,
            outbox,
            stop=stop,
            first_retry_s=first_retry_s,
            longest_retry_s=0.05,
        )
        for sink in sinks
    ]
    for worker in workers:
        worker.start()
    try:
        yield workers
    finally:
        stop.set()
        for worker in workers:
            worker.wake()
            worker.join(30)
            assert not worker.is_alive()


def test_changes_are_delivered_in_order() -> None:
    sink, outbox = FakeSink(), Outbox(None, ("fake",))
    add(outbox, "backup", 1)
    with serving(sink, outbox=outbox):
        until(lambda: sink.delivered == [("backup", 1)], "the first change")
        for term in range(2, 30):
            add(outbox, "backup", term)
        until(lambda: outbox.delivered("fake") == {"backup": 29}, "the later changes")
    assert sink.delivered == [("backup", term) for term in range(1, 30)]
    assert sink.tried == sink.delivered


def test_a_failed_delivery_is_repeated_before_later_changes_of_the_role(caplog) -> None:
    sink = FakeSink(fails=lambda role, term, attempt: term == 1 and attempt < 5)
    outbox = Outbox(None, ("fake",))
    for term in (1, 2, 3):
        add(outbox, "backup", term)
    with serving(sink, outbox=outbox):
        until(lambda: outbox.delivered("fake") == {"backup": 3}, "all to be delivered")
    assert sink.tried == [("backup", 1)] * 5 + [("backup", 2), ("backup", 3)]
    assert [line.split(":")[1] for line in caplog.messages] == [
        " backup (term 1) not delivered yet",
        " backup (term 1) not delivered yet (2 failures in a row)",
        " backup (term 1) not delivered yet (4 failures in a row)",
        " backup (term 1) delivered after 5 tries",
    ]
    assert "as the test wants" in caplog.messages[0]


def test_a_failing_role_does_not_delay_other_roles() -> None:
    repaired = threading.Event()
    sink = FakeSink(fails=lambda role, term, attempt: role == "backup" and not repaired.is_set())
    outbox = Outbox(None, ("fake",))
    add(outbox, "backup", 1)
    with serving(sink, outbox=outbox):
        until(lambda: ("backup", 1) in sink.tried, "the first try")
        for term in (1, 2):
            add(outbox, "primary", term)
        add(outbox, "backup", 2)
        until(lambda: outbox.delivered("fake") == {"primary": 2}, "the other role")
        repaired.set()
        until(lambda: outbox.delivered("fake") == {"primary": 2, "backup": 2}, "the role that failed")
    assert [term for role, term in sink.delivered if role == "backup"] == [1, 2]


def test_a_sink_that_hangs_does_not_delay_other_sinks() -> None:
    released = threading.Event()

    class Hanging(FakeSink):
        def deliver(self, change: RoleChange) -> None:
            released.wait(20)
            super().deliver(change)

    slow, quick = Hanging(name="slow"), FakeSink(name="quick")
    outbox = Outbox(None, ("slow", "quick"))
    with serving(slow, quick, outbox=outbox):
        for term in (1, 2, 3):
            add(outbox, "backup", term)
        until(lambda: outbox.delivered("quick") == {"backup": 3}, "the quick one")
        assert slow.delivered == []
        released.set()
        until(lambda: outbox.delivered("slow") == {"backup": 3}, "the slow one")
    assert slow.delivered == quick.delivered


def test_pauses_between_retries_double_up_to_a_limit(monkeypatch) -> None:
    now = [0.0]
    replace_source(monkeypatch, monotonic=lambda: now[0], uniform=max)
    sink = FakeSink(fails=lambda role, term, attempt: True)
    outbox = Outbox(None, ("fake",))
    add(outbox, "backup", 1)
    worker = DeliveryWorker(sink, outbox, stop=Stop(), longest_retry_s=300.0)
    pauses = []
    for _ in range(12):
        change = worker._wait_for_change()
        assert change is not None
        worker._deliver(change)
        due_s = worker._retries["backup"].due_s
        pauses.append(due_s - now[0])
        now[0] = due_s
    assert pauses == [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]
    sink.fails = lambda role, term, attempt: False
    change = worker._wait_for_change()
    assert change is not None
    worker._deliver(change)
    assert worker._retries == {}


def test_a_pause_requested_by_the_receiver_applies_to_all_roles(monkeypatch) -> None:
    now = [0.0]
    replace_source(monkeypatch, monotonic=lambda: now[0])

    class Busy(FakeSink):
        def deliver(self, change: RoleChange) -> None:
            raise DeliveryFailed("busy", pause_s=600.0)

    outbox = Outbox(None, ("fake",))
    add(outbox, "backup", 1)
    add(outbox, "primary", 1)
    worker = DeliveryWorker(Busy(), outbox, stop=Stop())
    first = worker._wait_for_change()
    assert first is not None
    worker._deliver(first)
    waited: list[float | None] = []

    def wait(timeout_s: float | None = None) -> bool:
        waited.append(timeout_s)
        now[0] += timeout_s or 0
        return True

    outbox.updated.wait = wait
    assert worker._wait_for_change() is not None
    assert waited == [600.0]


def test_a_change_is_saved_until_its_delivery_is_confirmed(tmp_path: Path) -> None:
    """So after a crash during the delivery it is delivered again."""
    path = tmp_path / "state"
    saved = list[dict[str, int]]()

    class ReadingSink(FakeSink):
        def deliver(self, change: RoleChange) -> None:
            super().deliver(change)
            copy = path.with_suffix(".copy")
            copy.write_bytes(path.read_bytes())
            copied = Outbox(str(copy), ("fake",))
            saved.append(dict(copied.delivered("fake")))
            assert change in copied.pending("fake")
            copied.close()

    sink, outbox = ReadingSink(), Outbox(str(path), ("fake",))
    with serving(sink, outbox=outbox) as workers:
        add(outbox, "backup", 1)
        until(lambda: outbox.delivered("fake") == {"backup": 1}, "the first")
        add(outbox, "backup", 2)
        until(lambda: outbox.delivered("fake") == {"backup": 2}, "the second")
        assert workers[0].failure is None
    assert saved == [{}, {"backup": 1}]


def test_pending_changes_are_delivered_after_a_restart(tmp_path: Path) -> None:
    path = str(tmp_path / "state")
    outbox = Outbox(path, ("fake",))
    broken = FakeSink(fails=lambda role, term, attempt: True)
    with serving(broken, outbox=outbox):
        for term in (1, 2, 3):
            add(outbox, "backup", term)
        until(lambda: len(broken.tried) > 1, "some tries")
    outbox.close()
    repaired, outbox = FakeSink(), Outbox(path, ("fake",))
    with serving(repaired, outbox=outbox):
        until(lambda: outbox.delivered("fake") == {"backup": 3}, "all of them")
    assert repaired.delivered == [("backup", 1), ("backup", 2), ("backup", 3)]


@pytest.mark.parametrize("failure", [lambda: SinkClosed("closed"), lambda: ZeroDivisionError("oops")])
def test_a_closed_or_broken_sink_ends_its_own_worker_only(
    failure: Callable[[], Exception],
    caplog,
) -> None:
    class Bad(FakeSink):
        def deliver(self, change: RoleChange) -> None:
            raise failure()

    bad, good = Bad(name="bad"), FakeSink(name="good")
    outbox = Outbox(None, ("bad", "good"))
    with serving(bad, good, outbox=outbox) as (worker, _):
        add(outbox, "backup", 1)
        until(lambda: worker.failure, "its worker to end")
        add(outbox, "backup", 2)
        until(lambda: outbox.delivered("good") == {"backup": 2}, "the good one")
        assert outbox.pending("bad") == ()
    assert isinstance(worker.failure, type(failure()))
    assert ["a bug" in line for line in caplog.messages] == [True] * isinstance(failure(), ZeroDivisionError)


def test_a_delivery_that_cannot_be_saved_is_logged_and_not_repeated(tmp_path: Path, caplog) -> None:
    folder = tmp_path / "state"
    outbox, sink = Outbox(str(folder / "file"), ("fake",)), FakeSink()
    add(outbox, "backup", 1)
    folder.rename(tmp_path / "elsewhere")
    with serving(sink, outbox=outbox):
        until(lambda: caplog.messages, "the error")
        (tmp_path / "elsewhere").rename(folder)
        add(outbox, "backup", 2)
        until(lambda: outbox.delivered("fake") == {"backup": 2}, "the next change")
    assert sink.delivered == [("backup", 1), ("backup", 2)]
    assert "after a restart it is delivered again" in caplog.messages[0]
