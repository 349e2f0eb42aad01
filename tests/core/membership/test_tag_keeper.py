"""The agent sets its Serf tags in one call, and only if they need a change."""

from types import SimpleNamespace

import pytest

from polity_cli.core.membership.tag_keeper import TagKeeper
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.errors import SerfRequestError

TAG = "polity-direct"
OWN = Endpoint(7374, "token", "print")
VOTER = {"polity": "voter"}


@pytest.fixture(autouse=True)
def _no_join_window(monkeypatch):
    monkeypatch.setenv("POLITY_JOIN_WAIT", "0")


def calls_for(present, *, endpoint=OWN, voter_tags=(), zone="", refusal="", checks=1):
    """Return the tags that each call to Serf sets and deletes."""
    calls = []

    def tags(values=None, delete=()):
        calls.append((values or {}, delete))
        if refusal:
            raise SerfRequestError(refusal)

    serf = SimpleNamespace(members_filtered=lambda name: [SimpleNamespace(tags=present)], tags=tags)
    keeper = TagKeeper(None, SimpleNamespace(changes=lambda tags: dict(voter_tags)), "polity", "n1")
    keeper.publish(endpoint)
    keeper.set_zone(zone)
    for _ in range(checks):
        keeper.ensure_tags(serf)
    return calls


@pytest.mark.parametrize("present", [{}, {TAG: "7374:old:print"}])
def test_all_tags_are_set_in_one_call(present):
    assert calls_for(present, voter_tags=VOTER) == [(VOTER | {TAG: str(OWN)}, [])]


def test_correct_tags_are_left_alone():
    assert calls_for({TAG: str(OWN), "polity-events": "1"}) == []
    assert calls_for(VOTER | {"other-direct": str(OWN)}, endpoint=None) == []


def test_an_agent_without_a_port_removes_an_old_endpoint():
    assert calls_for(VOTER | {TAG: str(OWN)}, endpoint=None) == [({}, [TAG])]


def test_a_non_voter_asks_for_events_while_it_has_no_port():
    assert calls_for({}, endpoint=None) == [({"polity-events": "agent"}, [])]
    assert calls_for({"polity-events": "agent"}) == [({TAG: str(OWN)}, ["polity-events"])]


def test_a_rejected_tag_is_logged_sparingly_and_removed_from_the_tags_file(caplog):
    calls = calls_for({}, refusal="Encoded length of tags exceeds limit of 512 bytes", checks=3)
    assert len(caplog.records) == 2
    assert "exceeds limit of 512 bytes" in caplog.text
    assert calls[-1] == ({}, [TAG])


def test_a_tag_that_spreads_slowly_is_not_an_error(caplog):
    assert len(calls_for({}, refusal="timeout waiting for update broadcast")) == 1
    assert not caplog.records


def test_an_endpoint_that_does_not_fit_is_left_out(caplog):
    assert calls_for({"many": "x" * 477}, voter_tags=VOTER) == [(VOTER, [TAG])]
    assert "shorten the others by 19 bytes" in caplog.text


def test_the_zone_is_set_with_the_other_tags_and_deleted_when_it_is_unset():
    tags = {TAG: str(OWN), "polity-zone": "a"}
    assert calls_for({}, zone="a") == [(tags, [])]
    assert calls_for(tags, zone="a") == []
    assert calls_for(tags) == [({}, ["polity-zone"])]


def test_the_zone_makes_room_for_the_endpoint():
    zone = "z" * 60
    others = {"many": "x" * 420}
    assert calls_for(others | {"polity-zone": zone}, zone=zone) == [({TAG: str(OWN)}, ["polity-zone"])]
    assert calls_for(others | {TAG: str(OWN)}, zone=zone) == []
