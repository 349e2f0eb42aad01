"""Roles whose names an earlier version stored as they were typed: each is found, and has one holder."""

import json
import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.core.client.client import Client, open_session
from polity_cli.core.client.local import known_tenure, open_ledger
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import load
from polity_cli.core.consensus.operation import Verdict
from polity_cli.errors import BadInput
from polity_cli.roles.watch.poller import ask_quorum
from polity_cli.system.stop import Stop

DATA = Path(__file__).parents[2] / "compatibility" / "data" / "names.sql"
"""A ledger of the version before names had one form. Do not change it."""

BOTH, ONE_VACANT = ("caf\u00e9", "cafe\u0301"), ("na\u00efve", "nai\u0308ve")
FROM_A_MAC = ("B\u00fcro", "Bu\u0308ro")
PASTED, SEEN = ("web\u200b", "my\u00a0job"), ("web", "my job")


@pytest.fixture
def node(cluster, tmp_path):
    folder = tmp_path / "n1" / "state"
    folder.mkdir(parents=True)
    with closing(sqlite3.connect(folder / "polity@n1.ledger")) as db:
        db.executescript(DATA.read_text(encoding="utf-8"))
    (node,) = cluster(1, voters="agent", folder=tmp_path).nodes
    return node


def settings_of(node, state_dir):
    return load(rpc_addr=node.rpc_addr, state_dir=str(state_dir), config=os.devnull, environ={})


@pytest.fixture
def session(node):
    with open_session(settings_of(node, node.state_dir)) as session:
        yield session


@pytest.mark.slow
def test_every_role_of_an_earlier_version_is_found_by_its_typed_name(node, session, tmp_path):
    with closing(open_ledger(str(tmp_path / "n1" / "state"), "polity", "n1")) as ledger:
        for role in ("backup", *BOTH, *ONE_VACANT, *FROM_A_MAC, *PASTED):
            assert session.who(role).tenure.holder == "n1", ascii(role)
            assert known_tenure(ledger, role).holder == "n1", ascii(role)
            assert session.tenures(role)[0].holder == "n1", ascii(role)
    assert len(session.holders()) == 8
    with pytest.raises(BadInput, match="zero width space"):
        session.who("new\u200b")

    # Watchers report a role under one name, which the keys of webhooks contain.
    def reported(name):
        with Client(settings_of(node, node.state_dir)) as client:
            return [it.role for it in ask_quorum(client, Stop(), frozenset({name}), lambda *_: None)]

    assert [reported(name) for name in FROM_A_MAC] == [[FROM_A_MAC[1]]] * 2
    assert [reported(name) for name in SEEN] == [[name] for name in PASTED]

    # The one form that is held keeps the role, and the next election is for the other one.
    assert session.elect(ONE_VACANT[0]).verdict is Verdict.HELD
    assert session.recall(ONE_VACANT[1]).verdict is Verdict.RECALLED
    assert [session.elect(name).verdict for name in ONE_VACANT] == [Verdict.WON, Verdict.HELD]
    assert session.holders()[ONE_VACANT[0]].holder == "n1"

    # Both forms are held: commands reach one after the other, and then both names mean one role.
    assert [session.recall(BOTH[0]).verdict for _ in range(3)] == [Verdict.RECALLED] * 2 + [Verdict.VACANT]
    assert [session.forget(BOTH[0]).verdict for _ in range(3)] == [Verdict.FORGOTTEN] * 2 + [Verdict.VACANT]

    # A node's name may be typed in any case, and a reason may have any length.
    assert session.transfer("backup", "N1").verdict is Verdict.HELD
    assert session.recall("backup", holder="N1", reason="so many\nwords " * 50).verdict is Verdict.RECALLED


def test_a_user_who_cannot_read_the_ledger_finds_a_role_by_its_visible_name(node, tmp_path):
    with open_session(settings_of(node, tmp_path / "none")) as session:
        assert [session.who_is_meant(seen)[0] for seen in (*SEEN, "we")] == [*PASTED, "we"]


@pytest.mark.slow
def test_a_role_with_an_invisible_character_is_found_by_its_visible_name(
    node, session, tmp_path, monkeypatch
):
    for seen in SEEN:
        told = node.polity("who", seen, "--json")
        assert (told.returncode, json.loads(told.stdout)["holder"]) == (0, "n1")
        assert node.polity("who", seen, "--cached", "--quiet").stdout == "n1\n"
        assert node.polity("log", seen).returncode == 0
    assert node.polity("who", "we").returncode == 4
    with monkeypatch.context() as patch:
        patch.setattr("polity_cli.core.client.queries.list_roles", None)  # it takes seconds with many roles
        assert session.who_is_meant("we")[0] == "we"

    # Two roles with one visible name would be one job that runs twice.
    refused = node.polity("run", "web", "--", "touch", "ran")
    assert refused.returncode == 2
    assert "a role in use looks the same: $'web\\U0000200b'" in refused.stderr

    # Once it is forgotten, the plain name is free. From then on it means that role alone.
    assert [node.polity(command, "web").returncode for command in ("recall", "forget", "elect")] == [0, 0, 0]
    assert session.holders()["web"].term == 1
    assert session.recall("web").verdict is Verdict.RECALLED
    assert session.who_is_meant("web")[0] == "web"

    # Nobody can say which of two is meant.
    other = "my\u2009job"
    session.names.remember_name(other, other)
    assert session.elect(other).verdict is Verdict.WON
    unclear = node.polity("recall", SEEN[1])
    assert unclear.returncode == 2
    assert "2 roles look like my job: $'my\\U000000a0job' and $'my\\U00002009job'" in unclear.stderr

    # An election is for the typed name itself, whatever a node knows: so two nodes cannot win it.
    with open_session(settings_of(node, tmp_path / "none")) as ignorant:
        assert ignorant.elect(SEEN[1]).tenure.term == 1
    assert session.elect(SEEN[1]).verdict is Verdict.HELD
    assert session.who_is_meant(SEEN[1])[0] == SEEN[1]


def test_a_new_role_name_cannot_include_surrounding_quotes(node, session):
    for quoted in ("“night”", "'night'", '"night"'):
        refused = node.polity("elect", quoted)
        assert (refused.returncode, refused.stderr.splitlines()[0]) == (
            2,
            f"polity: the name of this new role is in quotes: {quoted}",
        )
    assert "night" not in "".join(session.holders())


@pytest.mark.slow
def test_a_new_role_that_differs_from_another_only_in_case_is_reported(node):
    note = "{} is a new role, separate from {}, because role names are case-sensitive\n"
    elected = node.polity("elect", "Backup")
    assert (elected.returncode, elected.stderr) == (0, note.format("Backup", "backup"))
    assert node.polity("elect", "Backup").stderr == ""
    ran = node.polity("run", "CAFÉ", "--", "echo", "ran")
    assert (ran.stdout, ran.stderr) == ("ran\n", "polity: " + note.format("CAFÉ", "café"))
    assert node.polity("run", "CAFÉ", "--", "true").stderr == ""


def test_many_named_roles_are_read_in_one_list(session, monkeypatch):
    plain = [f"role-{number}" for number in range(12)]
    for role in plain:
        session.elect(role)
    names = [*plain[1:], *SEEN, *ONE_VACANT, FROM_A_MAC[0], "never held"]
    one_by_one = {role: tenure for name in names for role, tenure in session.holders([name]).items()}
    assert session.holders(names) == one_by_one
    monkeypatch.delattr(Session, "who")
    assert session.holders(plain).keys() == set(plain)
