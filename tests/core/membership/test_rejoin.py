"""Which addresses a node stores and contacts. `tests/real/hosts/test_rejoining.py` uses real machines."""

import json
import socket
import threading
from contextlib import ExitStack, closing, nullcontext
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import Mock

import pytest

from polity_cli.core.config.settings import load
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership import hook_process, rejoin
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.core.voter.departures import NO, Departures
from polity_cli.core.voter.identity import Identity
from polity_cli.errors import SerfRequestError, SerfTimeout, SerfUnreachable, Unfit
from polity_cli.serf.config import SerfConfig
from polity_cli.serf.types import Member, Response
from tests.core.voter.marks import hardware as hardware
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY


class Serf:
    """The agent of n1. The nodes n1 to n6 listen on loopback, and n6 has no voters' tag."""

    addr = "127.0.0.1:1"

    def __init__(self, folder, stack):
        self.folder = folder
        self.ports = {
            f"n{n}": stack.enter_context(socket.create_server(("127.0.0.1", 0))) for n in range(1, 7)
        }
        self.addresses = {name: f"127.0.0.1:{port.getsockname()[1]}" for name, port in self.ports.items()}
        self.node, self.status, self.voters = "n1", {}, (1, 2, 3)
        self.settings = {"snapshot_path": str(folder / "snapshot")}
        self.joined, self.asked = [], []
        self.refuses = False
        self.replays = set()
        self.now_s = 0.0

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass

    def stats(self):
        return {"agent": {"name": self.node}}

    def members(self):
        return [
            Member(
                name,
                "127.0.0.1",
                self.port(name),
                {"polity": "voter"} if name != "n6" else {},
                status,
                *[0] * 6,
            )
            for name, status in self.status.items()
        ]

    def members_filtered(self):
        return Serf.members(self)

    def sleep(self, seconds):
        self.now_s += seconds

    def port(self, name):
        return int(self.addresses[name].partition(":")[2])

    def join(self, addresses, replay, timeout_s):
        self.replays.add(replay)
        self.joined += [name for name, address in self.addresses.items() if address in addresses]
        if self.refuses:
            raise SerfRequestError("No installed keys could decrypt the message")

    def query(self, name, payload, filter_nodes, timeout_s):
        self.asked.append(payload)
        answer = Departures(str(self.folder), "polity", "n2").answer(payload)
        return nullcontext([Response("n5", NO), Response("n2", answer)])

    def show(self, alive, **others):
        self.status = dict.fromkeys(alive.split(), "alive") | others

    def calls(self, alive, **others):
        """The nodes that a new process calls within a minute, if Serf shows these members."""
        self.show(alive, **others)
        self.joined, self.replays = [], set()
        with closing(rejoin.Rejoiner(self, str(self.folder), "polity")) as rejoiner:
            assert rejoiner.try_lock()
            rejoiner.reconnect_absent()
            if rejoiner.awaits_voter:
                self.sleep(60)
                rejoiner.reconnect_absent()
        return " ".join(sorted(self.joined))


@pytest.fixture
def serf(tmp_path, monkeypatch):
    with ExitStack() as stack:
        made = Serf(tmp_path, stack)
        monkeypatch.setattr(rejoin, "monotonic", lambda: made.now_s)
        monkeypatch.setattr(rejoin, "read_serf_config", lambda _: SerfConfig("", {"a": made.settings}, {}))
        monkeypatch.setattr(
            rejoin,
            "stored_voter_list",
            lambda *_: made.voters and VoterList(POLITY, 1, (voter_set(*made.voters, rule=MAJORITY),)),
        )
        yield made


def test_a_voter_contacts_the_voters_that_serf_has_forgotten_or_seen_leave(serf):
    assert serf.calls("n1 n2 n3 n6") == ""
    assert serf.calls("n1 n2", n3="left") == "n3"
    assert serf.calls("n1") == "n2 n3"


@pytest.mark.parametrize("others", [{"n3": "failed"}, {"n3": "left"}, {}], ids=str)
def test_with_a_quorum_a_voter_is_joined_a_minute_after_its_port_last_opened(serf, others):
    serf.show("n1 n2 n3")
    with closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as rejoiner:

        def joined_after(seconds):
            serf.sleep(seconds)
            assert rejoiner.reconnect_absent()
            return serf.joined

        rejoiner.try_lock()
        rejoiner.reconnect_absent()
        serf.show("n1 n2", **others)
        assert not joined_after(0)
        serf.ports["n3"].close()
        assert not joined_after(59)
        with socket.create_server(("127.0.0.1", serf.port("n3"))):
            assert not joined_after(600)
            assert not joined_after(59)
            assert joined_after(1) == ["n3"]
    assert serf.replays == {True}


@pytest.mark.parametrize(("others", "joined"), [({}, ["n3"]), ({"n3": "failed"}, [])], ids=str)
def test_a_voter_that_serf_has_never_listed_is_joined_at_once(serf, others, joined):
    """That voter may have rescued the cluster while this node was down."""
    serf.calls("n1 n2 n3")
    serf.show("n1 n2", **others)
    with closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as rejoiner:
        rejoiner.try_lock()
        rejoiner.reconnect_absent()
    assert serf.joined == joined


def test_losing_the_quorum_ends_the_wait_for_a_voter(serf):
    with closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as rejoiner:
        rejoiner.try_lock()
        for alive in ("n1 n2 n3", "n1 n2", "n1"):
            serf.show(alive)
            rejoiner.reconnect_absent()
    assert sorted(serf.joined) == ["n2", "n3"]


@pytest.mark.parametrize(("node", "alive"), [("n1", "n1 n2"), ("n6", "n2 n6")])
def test_a_round_ends_with_the_join_that_reconnects_the_node(serf, node, alive):
    serf.node = node
    serf.calls("n1 n2 n3 n6")
    serf.ports["n2"].close()
    serf.settings["retry_join"] = [serf.addresses["n4"]]
    serf.join = Mock(side_effect=lambda *_, timeout_s: serf.show(alive))
    serf.calls(node)
    assert serf.join.call_count == 1


def test_a_node_without_a_voter_list_gets_the_events_that_it_missed(serf):
    serf.voters = None
    serf.calls("n1 n2 n3")
    assert (serf.calls("n1", n2="failed"), serf.replays) == ("n2 n3", {True})
    assert (serf.calls("n1"), serf.replays) == ("n2 n3", {False})


@pytest.mark.parametrize(
    ("snapshot", "settings", "replays"),
    [
        ("", {}, False),
        ("", {"replay_on_join": True}, True),
        ("n1,n2,event-clock: 4", {}, True),
        ("n1,n2,event-clock: 0", {}, False),
        ("n1,n2,event-clock: 4,leave,n1", {}, False),
        ("n1,n2,event-clock: 4,leave,n1", {"rejoin_after_leave": True}, True),
        ("n1,n2,event-clock: 4,leave,n1,event-clock: 1", {}, False),
        ("n1,n2,event-clock: 4,leave,n1,n2", {}, False),
        ("leave,n1,n2,event-clock: 5", {}, True),
    ],
)
def test_a_restarted_serf_replays_events_according_to_its_configuration(serf, snapshot, settings, replays):
    serf.calls("n1 n2 n3")
    serf.settings |= settings
    alive = {name: f"alive: {name} {address}" for name, address in serf.addresses.items()}
    (serf.folder / "snapshot").write_text("\n".join(alive.get(line, line) for line in snapshot.split(",")))
    assert (serf.calls("n1"), serf.replays) == ("n2 n3", {replays})


@pytest.mark.parametrize(("is_open", "lifetime_s"), [(False, 0), (True, 60)])
def test_with_a_quorum_the_hooks_rejoin_process_tries_at_most_one_join(
    serf, monkeypatch, is_open, lifetime_s
):
    serf.calls("n1 n2 n3")
    serf.show("n1 n2", n3="failed")
    serf.refuses = True
    if not is_open:
        serf.ports["n3"].close()
    monkeypatch.setattr(hook_process, "connect_to_serf", lambda settings: serf)
    hook_process.rejoin_until_quorum(
        load(state_dir=str(serf.folder), config="/dev/null", environ={}), serf.sleep
    )
    assert (len(serf.joined), serf.now_s) == (is_open, lifetime_s)


def test_an_unreachable_address_is_not_passed_to_serf(serf):
    serf.calls("n1 n2 n3")
    serf.ports["n2"].close()
    assert serf.calls("n1") == "n3"


def test_a_refusal_does_not_stop_rejoin_attempts(serf):
    serf.calls("n1 n2 n3")
    serf.refuses = True
    assert serf.calls("n1") == "n2 n3"


def test_a_voter_is_contacted_at_its_newest_address(serf):
    serf.calls("n1 n2 n3")
    serf.addresses["n3"] = serf.addresses.pop("n5")
    serf.calls("n1 n2 n3")
    assert serf.calls("n1 n2") == "n3"


def test_a_removed_voter_is_forgotten_except_by_a_node_that_may_have_missed_its_addition(serf):
    serf.calls("n1 n2 n3 n4")
    assert serf.calls("n1") == "n2 n3 n4"
    assert serf.calls("n1 n2 n3", n4="left") == ""
    assert serf.calls("n1") == "n2 n3"


def test_voters_contact_each_other_before_the_bootstrap(serf):
    serf.voters = None
    serf.calls("n1 n2")
    assert serf.calls("n1 n3") == "n2"


def test_a_non_voter_tries_to_rejoin_only_while_it_sees_no_voter(serf):
    serf.node = "n6"
    serf.calls("n1 n2 n3 n6")
    assert serf.calls("n2 n6") == ""
    assert serf.calls("n6") == "n1 n2 n3"


def test_without_an_address_book_the_snapshot_supplies_the_voters_and_last_peers(serf):
    lines = [f"alive: {name} {serf.addresses[name]}" for name in ("n1", "n2", "n3", "n5", "n6")]
    Path(serf.settings["snapshot_path"]).write_text(
        "\n".join([*lines, "not-alive: n3", "not-alive: n5", "clock: 7"])
    )
    assert serf.calls("n1") == "n2 n3 n6"
    assert serf.calls("n1 n2") == "n3"


def test_seeds_are_contacted_by_name_unless_they_resolve_to_a_member(serf):
    serf.voters = (1, 2, 3, 4, 5)
    serf.settings["retry_join"] = [f"localhost:{serf.port(name)}" for name in ("n1", "n2", "n3")] + [
        "no name"
    ]
    assert serf.calls("n1 n2") == "n3"


def test_a_new_voter_asks_for_the_address_of_a_voter_that_it_has_never_seen(serf):
    serf.voters = (1, 2, 3, 4, 5)
    AddressBook(str(serf.folder), "polity", "n2").write({"n3": serf.addresses["n3"]})
    assert serf.calls("n1 n2 n5") == "n3"
    assert serf.calls("n1") == "n2 n3 n5"


def test_an_address_that_nobody_knows_is_not_asked_for_in_each_round(serf):
    serf.show("n1 n2")
    with closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as rejoiner:
        rejoiner.try_lock()
        assert [rejoiner.reconnect_absent() for _ in range(3)] == [False] * 3
    assert len(serf.asked) == 1


def test_many_nodes_in_the_snapshot_hide_no_voter(serf):
    serf.calls("n1 n2 n3")
    closed = serf.port("n6")
    Path(serf.settings["snapshot_path"]).write_text(
        "".join(f"alive: w{n} 127.0.0.{n}:{closed}\n" for n in range(2, 200))
    )
    assert serf.calls("n1") == "n2 n3"


@pytest.mark.slow
def test_a_slow_name_lookup_delays_no_other_join_and_is_used_in_a_later_round(serf, monkeypatch):
    serf.calls("n1 n2 n3")
    serf.settings["retry_join"] = [f"slow.test:{serf.port('n4')}"]
    answered, lookups, look_up = threading.Event(), [], socket.getaddrinfo

    def slowly(host, *rest, **options):
        if host == "slow.test":
            lookups.append(host)
            answered.wait(60)
        return look_up("127.0.0.1", *rest, **options)

    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    serf.show("n1")
    with closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as rejoiner:
        rejoiner.try_lock()
        rejoiner.reconnect_absent()
        assert sorted(serf.joined) == ["n2", "n3"]
        answered.set()
        rejoiner.reconnect_absent()
    assert ("n4" in serf.joined, len(lookups)) == (True, 1)


@pytest.mark.parametrize("error", [SerfTimeout("busy"), SerfUnreachable("restarted")], ids=str)
def test_the_hooks_rejoin_process_survives_a_busy_or_restarted_serf(serf, monkeypatch, error):
    serf.calls("n1 n2 n3")
    serf.show("n1 n2")
    monkeypatch.setattr(hook_process, "connect_to_serf", lambda settings: serf)
    monkeypatch.setattr(serf, "members", Mock(side_effect=chain([error], repeat(serf.members()))))
    settings = load(state_dir=str(serf.folder), config="/dev/null", environ={})
    hook_process.rejoin_until_quorum(settings, serf.sleep)
    assert serf.joined == ["n3"]


def test_a_damaged_address_book_is_rewritten(serf):
    (serf.folder / "polity@n1.addresses").write_bytes(b"\xff\0 n2\n" + json.dumps({"a": 1}).encode())
    assert serf.calls("n1") == ""
    serf.calls("n1 n2 n3")
    assert serf.calls("n1") == "n2 n3"


@pytest.mark.parametrize(("every_s", "calls"), [("20", 7), ("0", 0)])
def test_the_hooks_rejoin_process_retries_until_it_sees_a_quorum(serf, monkeypatch, every_s, calls):
    serf.calls("n1 n2 n3")
    serf.show("n1")
    monkeypatch.setattr(hook_process, "connect_to_serf", lambda settings: serf)
    later = ["n1", "n1", "n1 n2", "n1 n2 n3"]
    settings = load(state_dir=str(serf.folder), config="/dev/null", environ={"POLITY_TEND": every_s})
    hook_process.rejoin_until_quorum(settings, lambda seconds: serf.show(later.pop(0)))
    assert len(serf.joined) == calls


def test_only_one_process_per_node_tries_to_rejoin(serf):
    with (
        closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as first,
        closing(rejoin.Rejoiner(serf, str(serf.folder), "polity")) as second,
    ):
        assert (first.try_lock(), second.try_lock()) == (True, False)


def test_a_cloned_machine_does_not_try_to_rejoin(serf, hardware):
    Identity(str(serf.folder), "polity", "n1").follow()
    serf.calls("n1 n2 n3")
    hardware(host="db4", machine_id="b" * 32)
    with pytest.raises(Unfit, match="is a copy"):
        serf.calls("n1")
