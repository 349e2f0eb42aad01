"""What an agent reads from the members of Serf, and its own tag among them."""

from __future__ import annotations

import pytest

from polity_cli.errors import SerfRequestError, SerfUnreachable
from polity_cli.serf.types import Member
from polity_cli.transport.directory import Directory, Seen
from polity_cli.transport.endpoint import Endpoint, tag_name

TAG = tag_name("polity")
OWN, OTHER = Endpoint(7374, "token", "print"), Endpoint(7400, "token2", "print2")


class Serf:
    def __init__(self, *members):
        self.members_now = members
        self.set = []
        self.refusal = None
        self.connected = 0

    def connect(self):
        self.connected += 1
        return self

    def close(self):
        pass

    def members(self):
        if isinstance(self.members_now, Exception):
            raise self.members_now
        return self.members_now

    def tags(self, tags):
        if self.refusal is not None:
            raise self.refusal
        self.set.append(tags)


def member(name, *, status="alive", endpoint=None, votes=True):
    tags = {"polity": "voter"} if votes else {}
    if endpoint is not None:
        tags[TAG] = str(endpoint)
    return Member(name, f"10.0.0.{name[1:]}", 7946, tags, status, 0, 0, 0, 0, 0, 0)


@pytest.fixture
def logged():
    return []


def look(serf, logged, own=OWN):
    return Directory(serf.connect, "polity", "n1").look(own)


def test_other_agents_are_found(logged):
    serf = Serf(
        member("n1", endpoint=OWN),
        member("n2", endpoint=OTHER),
        member("n3", endpoint=OTHER._replace(host="10.1.0.3")),
        member("n4"),
        member("n5", votes=False),
        member("n6", status="failed", endpoint=OTHER),
        member("n7", status="left", endpoint=OTHER),
        member("n8", status="failed"),
    )
    places = {
        "n2": ("10.0.0.2", OTHER),
        "n3": ("10.1.0.3", OTHER._replace(host="10.1.0.3")),
        "n6": ("10.0.0.6", OTHER),
    }
    assert look(serf, logged) == Seen("10.0.0.1", places, frozenset({"n4"}))
    assert serf.set == []


@pytest.mark.parametrize("tag", [None, OTHER], ids=["none", "an old one"])
def test_the_own_tag_is_set_where_serf_has_another(logged, tag):
    serf = Serf(member("n1", endpoint=tag))
    look(serf, logged)
    assert serf.set == [{TAG: str(OWN)}]


def test_without_its_own_member_there_is_nothing_to_see(logged):
    assert look(Serf(member("n2", endpoint=OTHER)), logged) is None


def test_a_refused_tag_is_logged_once_and_does_not_hide_the_others(logged):
    serf = Serf(member("n1"), member("n2", endpoint=OTHER))
    serf.refusal = SerfRequestError("Encoded length of tags exceeds limit of 512 bytes")
    directory = Directory(serf.connect, "polity", "n1")
    for _ in range(3):
        assert directory.look(OWN).places == {"n2": ("10.0.0.2", OTHER)}
    assert len(logged) == 2, "the 1st and the 2nd time, not the 3rd"
    assert "exceeds limit of 512 bytes" in logged[0]


def test_after_an_error_it_connects_again(logged):
    serf = Serf()
    serf.members_now = SerfUnreachable("gone")
    directory = Directory(serf.connect, "polity", "n1")
    for _ in range(2):
        with pytest.raises(SerfUnreachable):
            directory.look(OWN)
    serf.members_now = (member("n1", endpoint=OWN),)
    for _ in range(2):
        assert directory.look(OWN).address == "10.0.0.1"
    assert serf.connected == 3
