"""How the voters are asked for the roles that HTTP clients want to know."""

import asyncio
import itertools
import json
from types import SimpleNamespace

from polity_cli.client.explain import error_of
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import VACANT
from polity_cli.errors import NoQuorum
from polity_cli.http import role_reader
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.roles import Roles

HELD = VACANT.filled_by("n1", b"claim--1")


def test_an_error_names_the_role_that_was_asked_for():
    reader = RoleReader(None)
    outcome = Outcome(Verdict.NO_QUORUM, None, None, frozenset(), frozenset(), 2, 3, 1, silent=("n1",))
    reader._record_failure(error_of((Purpose.QUERY, "another"), outcome, None))
    error = json.loads(asyncio.run(Roles(reader).answer("web")).body)["error"]
    assert error == "cannot tell who holds web: 2 of 3 voters are needed; no answer from n1"


def test_roles_are_read_one_by_one_if_voters_make_no_list():
    lists = []

    def holders(names=None, *, deadline):
        if names is None:
            lists.append(deadline)
            raise NoQuorum("voters of an earlier version are silent")
        return {names[0]: HELD}

    reader, session = RoleReader(None), SimpleNamespace(holders=holders, is_listing_quicker=bool)
    for wanted in ({"a", "b"}, {"c", "d"}):
        reader._read_tenures(session, wanted)
    assert {role: reading.tenure for role, reading in reader.readings.items()} == dict.fromkeys("abcd", HELD)
    assert len(lists) == 1


def test_clients_share_a_read_in_progress_unless_they_need_a_fresh_one():
    reader = RoleReader(None)
    first = reader.request(["a"])
    assert reader.request(["b"]) is first
    assert reader._next_batch(0).roles == {"a", "b"}
    assert reader.request(["a"]) is first
    following = reader.request(["a"], fresh=True)
    assert following is not first
    assert reader.request(["b", "c"]) is following


def test_made_up_roles_do_not_fill_the_cache(monkeypatch):
    monkeypatch.setattr(role_reader, "_MAX_READINGS", 2)
    monkeypatch.setattr(role_reader, "boottime_s", itertools.count().__next__)
    session = SimpleNamespace(
        holders=lambda names, **_: {names[0]: VACANT}, is_listing_quicker=lambda _: False
    )
    reader = RoleReader(None)
    for role in "abac":
        reader.request([role], fresh=True)
        reader._read(session, reader._next_batch(0))
    assert set(reader.readings) == {"a", "c"}, "b was not asked for the longest time"
