"""How the voters are asked for the roles that HTTP clients want to know."""

import asyncio
import threading
from itertools import count
from types import SimpleNamespace

import pytest

from polity_cli.core.client import queries
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.voter.ledger import Ledger
from polity_cli.monitoring.http.held_roles import HeldRolesFile
from polity_cli.monitoring.http.ledger_view import LedgerView
from polity_cli.monitoring.http.quorum import ListedTenures
from polity_cli.monitoring.http.role_reader import ReadPriority, RoleReader
from polity_cli.system.clock import boottime_s
from tests.monitoring.http.readers import quorum_of, record_queries
from tests.proofs.simulator.source import replace_source

HELD = VACANT.filled_by("n1", b"claim--1")


@pytest.fixture
def n1(simulated, monkeypatch):
    """The reader of a node that holds the roles a to d."""
    cluster = simulated(3)
    for role in "abcd":
        cluster.session("n1").elect(role)
    cluster.sleep(1)
    quorum, view = quorum_of(cluster, "n1", monkeypatch)
    asked = record_queries(quorum, monkeypatch)
    return SimpleNamespace(cluster=cluster, view=view, reader=RoleReader(quorum, view), asked=asked)


def read(reader, roles, urgency=ReadPriority.ASKED):
    requests = [reader.request(role, urgency) for role in roles]
    asyncio.run(reader.read_all())
    assert all(request.is_set() for request in requests)
    return [reader.readings[role].tenure.holder for role in roles if role in reader.readings]


def test_an_error_does_not_reveal_the_role_of_another_client(n1):
    n1.cluster.kill("n2"), n1.cluster.kill("n3")
    assert read(n1.reader, "a") == []
    assert n1.reader.voters.quorum.problem.startswith("2 of 3 voters are needed; no answer from n2")


def test_a_read_does_not_wait_for_the_disk(n1, monkeypatch):
    for name in ("open", "open_existing"):
        monkeypatch.setattr(Ledger, name, lambda *_, **__: pytest.fail("the ledger was opened"))
    monkeypatch.setattr(HeldRolesFile, "save", lambda *_: pytest.fail("a file was written"))
    assert read(n1.reader, "a") == ["n1"]
    n1.cluster.sleep(60)
    assert read(n1.reader, "abcx") == ["n1", "n1", "n1", None]
    assert n1.reader.dates["a"][1]


def test_a_voter_that_was_rolled_back_confirms_no_holder(n1, monkeypatch):
    n1.cluster.ledger("n1").remember({source: n + 1 for source, n in serials_of(n1.cluster).items()})
    assert read(RoleReader(*quorum_of(n1.cluster, "n1", monkeypatch)), "a") == []


def serials_of(cluster):
    voters = {node: cluster.ledger(node).me() for node in ("n1", "n2", "n3")}
    return {(node, me.voter): me.serial for node, me in voters.items()}


def test_saving_the_held_roles_does_not_block_the_event_loop(tmp_path):
    path, disk = str(tmp_path / "ledger"), threading.Event()
    Ledger.open(path, "n1").close()

    async def main():
        loop, saved = asyncio.get_running_loop(), asyncio.Queue()

        def save(readings):
            loop.call_soon_threadsafe(saved.put_nowait, readings)
            assert disk.wait(5)

        view = LedgerView(SimpleNamespace(call=loop.call_soon_threadsafe))
        await view.load(path, "n1")
        running = asyncio.create_task(view.run(path, SimpleNamespace(save=save)))
        await asyncio.wait_for(asyncio.wrap_future(view.reload()), 5)
        view.save({"web": None})
        assert await asyncio.wait_for(saved.get(), 5) == {"web": None}
        assert not running.done()
        disk.set()

    asyncio.run(main())


def test_the_spelling_of_a_name_is_not_looked_up_on_every_read(n1):
    n1.cluster.session("n1").elect("clé")
    took_s = []
    for pause_s in (1, 1, 11):
        n1.cluster.sleep(pause_s)
        started_s = n1.cluster.now_s
        assert n1.reader.voters.quorum.role("clé")[1].holder == "n1"
        took_s.append(n1.cluster.now_s - started_s)
    assert took_s[1] < min(took_s[0], took_s[2]) / 1.5


def test_a_stream_of_new_locks_causes_no_listing_and_leaves_no_readings(n1):
    read(n1.reader, "a")
    for number in range(30):
        n1.cluster.sleep(0 if number else 10)
        read(n1.reader, [f"order-{number}", f"invoice-{number}"], ReadPriority.AHEAD)
    assert "*" not in n1.asked
    for role in "ab":
        n1.cluster.session("n1").recall(role)
    read(n1.reader, "ab", ReadPriority.AHEAD)
    n1.cluster.sleep(20)
    read(n1.reader, "c")
    assert n1.reader.readings.keys() == {"a", "c"}


def test_a_long_backlog_of_reads_ahead_is_listed(n1):
    read(n1.reader, [f"order-{number}" for number in range(101)], ReadPriority.AHEAD)
    assert n1.asked == ["*"]


def test_announced_names_do_not_pile_up(n1):
    for number in range(2000):
        n1.view.add_name(f"order-{number}")
    assert not n1.view._is_outdated
    n1.view.add_name("one more")
    assert n1.view._is_outdated


def test_one_list_refreshes_all_readings(n1):
    read(n1.reader, "a")
    before = n1.reader.readings["a"]
    assert read(n1.reader, "bc") == ["n1", "n1"]
    assert n1.asked == ["a", "*"]
    assert n1.reader.readings["a"].started_s > before.started_s


def test_roles_are_read_individually_for_a_while_if_listing_fails(n1, monkeypatch):
    monkeypatch.setattr(queries, "list_holders", lambda *_, **__: None)
    assert read(n1.reader, "ab") + read(n1.reader, "cd") == ["n1"] * 4
    assert n1.asked == list("*abcd")
    for _ in range(2):
        n1.cluster.sleep(11)
        read(n1.reader, "ab")
    assert n1.asked[5:] == list("*abab"), "the pause grows"


def test_a_check_of_a_locally_held_role_goes_before_other_reads(n1):
    n1.view.role_count = 500  # too many for a list by Serf
    for role, urgency in zip(
        "abc", (ReadPriority.AHEAD, ReadPriority.AHEAD, ReadPriority.ASKED), strict=True
    ):
        n1.reader.request(role, urgency)
    assert read(n1.reader, "b", ReadPriority.OWN) == ["n1"]
    assert n1.asked == ["b", "c", "a"]


def during_a_read(n1, monkeypatch, act):
    """Read the role a, and call `act` on the event loop while the voters are asked."""
    quorum, resume = n1.reader.voters.quorum, threading.Event()
    role = quorum.role

    async def main():
        loop, started = asyncio.get_running_loop(), asyncio.Event()

        def slow_role(name):
            loop.call_soon_threadsafe(started.set)
            assert resume.wait(5)
            return role(name)

        monkeypatch.setattr(quorum, "role", slow_role)
        n1.reader.request("a", ReadPriority.ASKED)
        reading = asyncio.create_task(n1.reader.read_all())
        await started.wait()
        act()
        resume.set()
        await reading

    asyncio.run(main())


@pytest.mark.parametrize(("urgency", "reads"), [(ReadPriority.OWN, 1), (ReadPriority.AHEAD, 2)])
def test_clients_share_a_read_in_progress_but_an_announcement_needs_a_later_one(
    n1, monkeypatch, urgency, reads
):
    during_a_read(n1, monkeypatch, lambda: n1.reader.request("a", urgency))
    assert n1.asked == ["a"] * reads


def test_a_reading_is_valid_from_the_start_of_its_read_and_the_wait_counts_from_the_end(n1, monkeypatch):
    replace_source(monkeypatch, boottime_s=count().__next__)
    meanwhile_s = []
    during_a_read(n1, monkeypatch, lambda: meanwhile_s.append(boottime_s()))
    reading = n1.reader.readings["a"]
    assert reading.started_s < meanwhile_s[0] < reading.wait_from_s


def test_a_role_that_a_list_lacks_gets_a_query_of_its_own(n1, monkeypatch):
    monkeypatch.setattr(queries, "list_holders", lambda *_, **__: ({"a": HELD}, ["b"]))
    assert read(n1.reader, "ab") == ["n1", "n1"]
    assert n1.asked == ["*", "b"]


def test_a_listing_finds_other_spellings_and_omits_unsettled_roles():
    listed = ListedTenures({"cle\u0301": HELD, "web\u200b": HELD}, ["db", "cafe\u0301"])
    assert listed.find("clé") == ("cle\u0301", HELD)
    assert listed.find("web") == ("web\u200b", HELD)
    assert listed.find("other") == ("other", VACANT)
    assert listed.find("db") is listed.find("café") is None
