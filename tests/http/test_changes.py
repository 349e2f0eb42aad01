"""Since when and why nodes hold roles, from the ledger of this node or from a quorum."""

from __future__ import annotations

import time

import pytest

from polity_cli.consensus.history import entry_of
from polity_cli.consensus.tenure import VACANT
from polity_cli.errors import NoQuorum
from polity_cli.http import changes
from polity_cli.http.changes import Changes

NOW = int(time.time())


class Log:
    """The tenures of a role, each with its entry."""

    def __init__(self):
        self.tenure, self.entries = VACANT, []

    def add(self, tenure, at, reason=""):
        self.tenure = tenure
        self.entries.insert(0, entry_of(tenure, NOW + at, is_chosen=True, reason=reason))
        return self

    def fill(self, node, at, reason="", slot=""):
        return self.add(self.tenure.filled_by(node, f"{at:8}".encode(), slot), at, reason)

    def empty(self, at, reason=""):
        return self.add(self.tenure.emptied(f"{at:8}".encode()), at, reason)


class Session:
    """`ledger` has the logs that this node knows, and `asked` the roles that the quorum was asked about."""

    def __init__(self, logs, known=None):
        self.logs, self.known = logs, logs if known is None else known
        self.ledger, self.asked, self.read, self.has_quorum = self, [], [], True

    def history(self, role, before, limit):
        self.read.append(role)
        return self.known[role].entries if role in self.known else []

    def tenures(self, role, *, current, limit, timeout_s):
        if not self.has_quorum:
            raise NoQuorum("silence")
        self.asked.append(role)
        return self.logs[role].entries

    def update(self, changes):
        return changes.update(self, {role: log.tenure for role, log in self.logs.items()})


def rows(found):
    return [(change.role, change.previous_holder, change.holder, change.reason) for change in found]


def test_a_brief_vacancy_is_part_of_the_change_and_a_long_one_is_a_change():
    log = Log().fill("n1", -900, "start").empty(-500, "n1 is gone").fill("n2", -495, "succession")
    log.empty(-300, "maintenance").fill("n3", -100, "done")
    found = Changes()
    Session({"db": log}).update(found)
    assert rows(found.newest()) == [
        ("db", None, "n3", "done"),
        ("db", "n2", None, "maintenance"),
        ("db", "n1", "n2", "n1 is gone; succession"),
        ("db", None, "n1", "start"),
    ]
    assert found.of("db") == found.newest()[0]


def test_slots_are_listed_apart_from_changes():
    log = Log().fill("n1", -900, "by hand").empty(-800, "enough")
    for at in range(1, 12):
        log.fill("n2", 10 * at - 500, slot=f"W{at}").empty(10 * at - 495, "the command ended with 0")
    found = Changes()
    Session({"job": log}).update(found)
    assert rows(found.newest()) == []
    assert [run.slot for _, run in found.slots()] == [f"W{at}" for at in range(11, 4, -1)]
    assert found.of("job").reason == "the command ended with 0"


def test_a_busy_role_hides_neither_the_changes_nor_the_slots_of_others():
    busy, weekly = Log(), Log().fill("n1", -9000, slot="W1").empty(-8990, "the command ended with 0")
    for at in range(-900, 0, 20):
        busy.fill("n2", at, "again").empty(at + 1)
    roles = {f"hourly-{n}": Log() for n in range(40)}
    for log in roles.values():
        for at in range(7):
            log.fill("n1", at * 10 - 500, slot=str(at)).empty(at * 10 - 495, "the command ended with 0")
    found = Changes()
    Session({"busy": busy, "web": Log().fill("n1", -5000, "start"), "weekly": weekly, **roles}).update(found)
    assert [change.role for change in found.newest()] == ["busy"] * changes.CHANGES_OF_ROLE + ["web"]
    assert len(found.slots()) == changes.MAX_SLOTS
    assert {role for role, _ in found.slots()} == {"weekly", *roles}
    assert found.slots()[-1][0] == "weekly"


def test_only_logs_of_changed_roles_are_read():
    session = Session({role: Log().fill("n1", -90, "start") for role in ("a", "b", "c")})
    found = Changes()
    session.update(found)
    session.update(found)
    assert sorted(session.read) == ["a", "b", "c"]
    session.logs["b"].empty(-9, "end")
    del session.logs["c"]
    session.update(found)
    assert session.read[3:] == ["b"]
    assert found.of("c") is None
    assert "c" not in {change.role for change in found.newest()}
    assert session.asked == []


@pytest.mark.parametrize("known", [{}, {"db": Log().fill("n1", -90)}], ids=["nothing", "no reason"])
def test_a_quorum_tells_what_this_node_missed(known, monkeypatch):
    session = Session({"db": Log().fill("n1", -90, "why not")}, known)
    session.has_quorum = False
    found = Changes()
    session.update(found)
    session.has_quorum = True
    session.update(found)
    session.update(found)
    assert found.of("db").reason == "why not"
    assert session.asked == ["db"]


def test_many_unknown_roles_are_asked_about_bit_by_bit(monkeypatch):
    monkeypatch.setattr(changes, "monotonic", iter(range(1000)).__next__)
    monkeypatch.setattr(changes, "_ASK_FOR_S", 5)
    session = Session({f"r{n}": Log().fill("n1", -90, "start") for n in range(20)}, {})
    found = Changes()
    for expected in (4, 8, 12):
        session.update(found)
        assert len(session.asked) == len(set(session.asked)) == expected


def test_a_single_update_asks_about_all_unknown_roles(monkeypatch):
    monkeypatch.setattr(changes, "monotonic", (0.2 * tick for tick in range(1000)).__next__)
    found = Changes(is_once=True)
    Session({f"r{n}": Log().fill("n1", -90, slot="1") for n in range(20)}, {}).update(found)
    assert len(found.slots()) == 20


def test_few_reasons_are_asked_for_at_once_and_those_of_slots_first(monkeypatch):
    monkeypatch.setattr(changes, "monotonic", lambda: 0)
    logs = {f"r{n}": Log().fill("n1", n - 90) for n in range(3)}
    session, found = Session(logs | {"job": Log().fill("n1", -900, slot="1").empty(-800)}), Changes()
    for expected in (["job"], ["r2"], ["r1"], ["r0"], []):
        session.asked.clear()
        changed = session.update(found)
        assert session.asked == expected
        assert changed == set(session.logs if expected == ["job"] else expected)


def test_a_new_holder_does_not_get_the_date_and_reason_of_the_old_one():
    session, found = Session({"db": Log().fill("n1", -900, "start")}), Changes()
    session.update(found)
    session.known, session.has_quorum = {}, False
    session.logs["db"].empty(-20).fill("n2", -10)
    session.update(found)
    assert found.of("db") is None
