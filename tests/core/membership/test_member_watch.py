"""The agent notices member changes by polling, and parses each change once."""

import re
from types import SimpleNamespace

import pytest

from polity_cli.core.membership.member_watch import MemberWatch
from polity_cli.serf.member_snapshot import MemberSnapshot, SnapshotClient
from tests.proofs.simulator.source import replace_source

VERSIONS = {kind + limit: 1 for kind in ("Protocol", "Delegate") for limit in ("Min", "Max", "Cur")}
VOTERS = SimpleNamespace(
    voters=[SimpleNamespace(node=name, voter=name) for name in ("n1", "n2", "n3")],
    is_quorum=lambda voters: len(voters) >= 2,
)


class Serf(SnapshotClient):
    def __init__(self):
        self.snapshot = MemberSnapshot()
        self.records = {}
        self.commands = []
        self.now_s = 0
        for number in range(1, 6):
            self.set(f"n{number}")

    def set(self, name, status="alive", **tags):
        self.now_s += 1
        self.records[name] = {"Name": name, "Addr": bytes(4), "Port": 1, "Status": status, "Tags": tags}

    def _connection(self, command):
        return self

    def call(self, command, request, parse):
        self.commands.append(command)
        self.records = dict(reversed(self.records.items()))  # Serf's order is random
        names = [name for name in self.records if not request or re.fullmatch(request["Name"], name)]
        return parse({"Members": [self.records[name] | VERSIONS for name in names]})


@pytest.fixture
def serf(monkeypatch):
    serf = Serf()
    replace_source(monkeypatch, monotonic=lambda: serf.now_s)
    return serf


def watch_on(serf, node):
    """Return a function that polls once, and returns the changed and the joined nodes."""
    reported = []
    watch = MemberWatch(lambda: VOTERS, reported.append)

    def poll():
        reported.clear()
        serf.commands.clear()
        serf.now_s += 1
        watch.poll(serf, node)
        return (reported[0].nodes, reported[0].joined) if reported else None

    poll()
    return poll


def test_a_voter_notices_every_kind_of_change_at_the_next_poll(serf):
    poll = watch_on(serf, "n1")
    assert poll() is None
    serf.set("n4", polity="voter")
    assert poll() == ({"n4"}, set())
    serf.set("n4", "failed")
    assert poll() == ({"n4"}, set())
    serf.set("n4")
    serf.set("n5", "failed")
    assert poll() == ({"n4", "n5"}, {"n4"})
    del serf.records["n5"]
    assert poll() == ({"n5"}, set())


def test_a_spare_rarely_looks_at_other_spares_until_the_quorum_is_gone(serf):
    poll = watch_on(serf, "n5")
    serf.set("n5", polity="voter")
    assert poll() == ({"n5"}, set())
    serf.set("n1", "failed")
    assert poll() == ({"n1"}, set())
    serf.set("n6")
    assert (poll(), serf.commands) == (None, ["members-filtered"])
    serf.now_s += 30
    assert poll() == ({"n6"}, {"n6"})
    del serf.records["n2"]
    assert "n2" in poll()[0]
    serf.set("n7")
    assert poll() == ({"n7"}, {"n7"})


def test_readers_share_one_call_and_only_the_changed_member_is_parsed(serf):
    before = {member.name: member for member in serf.members()}
    serf.set("n2", "left")
    serf.commands.clear()
    for _ in range(3):
        assert [member.name for member in serf.members() if member is not before[member.name]] == ["n2"]
    assert serf.commands == ["members"]


def test_a_slow_reply_does_not_replace_a_newer_list(serf):
    def overtaken():
        serf.set("n6")
        serf.members()
        return {}

    assert len(serf.snapshot.read(overtaken)) == 6
