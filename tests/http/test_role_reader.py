"""How the voters are asked for the roles that HTTP clients want to know."""

from __future__ import annotations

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
    reader = RoleReader(None, print)
    outcome = Outcome(Verdict.NO_QUORUM, None, None, frozenset(), frozenset(), 2, 3, 1, silent=("n1",))
    reader._fail(error_of((Purpose.QUERY, "another"), outcome, None))
    error = json.loads(Roles(reader).answer("web").body)["error"]
    assert error == "cannot tell who holds web: 2 of 3 voters are needed; no answer from n1"


def test_roles_are_read_one_by_one_if_voters_make_no_list():
    lists = []

    def holders(names=None, *, timeout_s):
        if names is None:
            lists.append(timeout_s)
            raise NoQuorum("voters of an earlier version are silent")
        return {names[0]: HELD}

    reader, session = RoleReader(None, print), SimpleNamespace(holders=holders, is_listing_quicker=bool)
    for wanted in ({"a", "b"}, {"c", "d"}):
        reader._read_tenures(session, wanted)
    assert {role: known.tenure for role, known in reader.known.items()} == dict.fromkeys("abcd", HELD)
    assert len(lists) == 1


def test_clients_share_a_reading_that_has_begun_unless_they_need_a_new_one():
    reader = RoleReader(None, print)
    begun = reader.want(["a"])
    assert reader.want(["b"]) is begun
    assert reader._take(0).roles == {"a", "b"}
    assert reader.want(["a"]) is begun
    following = reader.want(["a"], anew=True)
    assert following is not begun
    assert reader.want(["b", "c"]) is following


def test_invented_roles_do_not_fill_the_memory(monkeypatch):
    monkeypatch.setattr(role_reader, "_MAX_KNOWN", 2)
    monkeypatch.setattr(role_reader, "boottime_s", itertools.count().__next__)
    session = SimpleNamespace(
        holders=lambda names, **_: {names[0]: VACANT}, is_listing_quicker=lambda _: False
    )
    reader = RoleReader(None, print)
    for role in "abac":
        reader.want([role], anew=True)
        reader._read(session, reader._take(0))
    assert set(reader.known) == {"a", "c"}, "b was not asked for the longest time"
