"""What an agent reads from the members of Serf."""

import pytest

from polity_cli.core.transport.endpoint import Endpoint, tag_name
from polity_cli.core.transport.exchange.directory import Directory
from polity_cli.errors import SerfUnreachable
from polity_cli.serf.types import Member

TAG = tag_name("polity")
OWN, OTHER = Endpoint(7374, "token", "print"), Endpoint(7400, "token2", "print2")


class Serf:
    def __init__(self, *members):
        self.members_now = members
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


def member(name, *, status="alive", endpoint=None, votes=True):
    tags = {"polity": "voter"} if votes else {}
    if endpoint is not None:
        tags[TAG] = str(endpoint)
    return Member(name, f"10.0.0.{name[1:]}", 7946, tags, status, 0, 0, 0, 0, 0, 0)


def poll(serf):
    return Directory(serf.connect, "polity", "n1").poll()


def test_the_agent_of_a_node_that_serf_shows_as_leaving_is_found():
    serf = Serf(member("n1", endpoint=OWN), member("n2", status="leaving", endpoint=OTHER))
    assert poll(serf).peers == {"n2": ("10.0.0.2", OTHER)}


def test_other_agents_are_found():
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
    peers = {
        "n2": ("10.0.0.2", OTHER),
        "n3": ("10.1.0.3", OTHER._replace(host="10.1.0.3")),
        "n6": ("10.0.0.6", OTHER),
    }
    assert poll(serf)[:4] == ("10.0.0.1", peers, {"n4"}, set())
    assert poll(serf).down == {"n6", "n7", "n8"}


def test_a_poll_returns_nothing_if_serf_does_not_list_the_local_node():
    assert poll(Serf(member("n2", endpoint=OTHER))) is None


@pytest.mark.parametrize(("listed_voters", "non_voters"), [({"n1", "n2"}, {"n3"}), (None, {"n2", "n3"})])
def test_an_untagged_agent_is_a_non_voter_unless_it_is_in_the_voter_set(listed_voters, non_voters):
    untagged = [member(name, endpoint=OTHER, votes=False) for name in ("n2", "n3")]
    serf = Serf(member("n1", endpoint=OWN), *untagged)
    assert Directory(serf.connect, "polity", "n1", lambda: listed_voters).poll().non_voters == non_voters


def test_the_directory_reconnects_after_an_error():
    serf = Serf()
    serf.members_now = SerfUnreachable("gone")
    directory = Directory(serf.connect, "polity", "n1")
    for _ in range(2):
        with pytest.raises(SerfUnreachable):
            directory.poll()
    serf.members_now = (member("n1", endpoint=OWN),)
    for _ in range(2):
        assert directory.poll().address == "10.0.0.1"
    assert serf.connected == 3
