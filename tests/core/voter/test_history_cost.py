"""What a command costs does not depend on how many vacant locks and forgotten roles the ledgers have.

The cost is counted in the bytes of all replies, and in the steps of SQLite's virtual machine.
"""

import asyncio
import sqlite3
import unicodedata
from contextlib import closing, contextmanager

import pytest

from polity_cli.cli.monitoring.status_text import screen
from polity_cli.core.client import local
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import names
from polity_cli.core.consensus.active_roles import RECENT_ROLES, ListKind, ListRequest
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import FORGOTTEN, LEASED, NO_CLAIM, PAUSED, VACANT
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import drains, own_voter, seats, uses
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.voter import active_names, handler, indexes
from polity_cli.core.voter.connection import LedgerConnection
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.monitoring.status.status import Status
from polity_cli.system.clock import Deadline
from tests.monitoring.http.readers import quorum_of
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY, voter_id
from tests.support.history import HELD, LATER, RECALLED, decide, old_name, repeat_role


def add_old_locks(cluster, numbers, nodes=("n1", "n2", "n3")):
    for node in nodes:
        repeat_role(cluster.ledger(node)._db.path, "sample", numbers)
        cluster.ledger(node).last_list = None, b""


def open_for_any_thread(path, node):
    Ledger.open(path, node).close()
    return Ledger.open_existing(path, node, one_thread=False)


@pytest.fixture
def cluster(simulated, tmp_path, monkeypatch):
    """Three voters with ledgers in SQLite, and a non-voter."""
    ledgers = [
        open_for_any_thread(str(tmp_path / f"sqlite-{node}"), node) for node in ("n1", "n2", "n3", "n4")
    ]
    cluster = simulated(0, 4)
    for number, ledger in enumerate(ledgers, start=1):
        ledger._db.execute("UPDATE self SET voter = ?", (voter_id(number),))
        cluster.add(f"n{number}", ledger)
    monkeypatch.setattr(Ledger, "close", lambda _: None)  # sessions share the voters' connections
    cluster.bootstrap(3, MAJORITY)
    cluster.message_bytes = REPLY_BYTES
    decide(cluster, "sample", RECALLED, at=LATER)
    for node in ("n1", "n2", "n3"):
        handler.handle(cluster.ledger(node), m.Renew(b"attempt1", POLITY, 1, "sample", "n1", 1, 60))
        cluster.ledger(node).age_leases()
    add_old_locks(cluster, range(200))
    yield cluster
    for ledger in ledgers:
        ledger._db.close()


@contextmanager
def counting(cluster, monkeypatch):
    cost = {"bytes": 0, "steps": 0}
    execute = LedgerConnection.execute

    def count_steps():
        cost["steps"] += 1

    def counted_execute(connection, *args):
        connection.set_progress_handler(count_steps, 1)
        return execute(connection, *args)

    def count_bytes(node, data):
        cost["bytes"] += len(data)
        return [(node, data)]

    with monkeypatch.context() as patch:
        patch.setattr(LedgerConnection, "execute", counted_execute)
        patch.setattr(cluster, "tamper", count_bytes)
        yield cost


def lock(cluster, role, node="n1"):
    session = cluster.session(node)
    won = session.elect(role, leased=True).tenure
    session.leases.renew(role, won.term, 10, deadline=Deadline(5))
    own_voter.note_on_case(session, role, won)
    session.recall(role)
    cluster.sleep(11)
    for ledger in cluster.ledgers():
        ledger.age_leases()


def drain_checks(cluster, _):
    session = cluster.session("n1")
    read_active(session, Deadline(5))
    drains.list_drained(session, Deadline(5))
    drains.list_marks(session, Deadline(5))


CASES = {
    "status": lambda cluster, _: Status(cluster.settings("n1"), is_once=True).read(),
    "status on a non-voter": lambda cluster, _: Status(cluster.settings("n4"), is_once=True).read(),
    "status without a quorum": lambda cluster, _: own_voter.current_tenures(cluster.session("n1")),
    "a lock": lambda cluster, new: lock(cluster, f"invoice-{new}"),
    "a Cyrillic lock": lambda cluster, new: lock(cluster, f"счёт-{new}"),
    "a Chinese lock on a non-voter": lambda cluster, new: lock(cluster, f"发票-{new}", "n4"),
    "an unknown role": lambda cluster, new: cluster.session("n1").who_is_meant(new),
    "a cached role": lambda cluster, _: local.known_tenure(cluster.ledger("n1"), old_name(2)),
    "seats": lambda cluster, _: seats.read_seats(
        cluster.session("n1"), "user", ["user", "user#2"], Deadline(5)
    ),
    "a use record": lambda cluster, new: uses.active_records(cluster.session("n1"), new, Deadline(5)),
    "a drain": drain_checks,
    "leases": lambda cluster, _: (cluster.ledger("n1").running_leases(), cluster.ledger("n1").waiters()),
}


@pytest.mark.parametrize("case", CASES)
def test_ten_times_the_old_locks_cost_no_more(cluster, monkeypatch, case):
    CASES[case](cluster, "first")
    add_old_locks(cluster, range(200, 201))
    with counting(cluster, monkeypatch) as few:
        CASES[case](cluster, "second")
    add_old_locks(cluster, range(201, 2000))
    with counting(cluster, monkeypatch) as many:
        CASES[case](cluster, "third")
    assert few["steps"]
    assert many["bytes"] <= 1.2 * few["bytes"]
    assert many["steps"] <= 1.2 * few["steps"]


JOB = VACANT.filled_by("n1", b"claim--1", slot="7").emptied(b"\xa7ex\x00laim")
IN_FORCE, RETIRED = VACANT._replace(slot="1"), VACANT._replace(slot="2")
RESIGNED = HELD.emptied(b"claim--2")
KINDS = {
    "forgotten jobs": {str: JOB.forgotten(FORGOTTEN + b"abcd"), RoleUse(Kind.JOB).name: RETIRED},
    "forgotten services": {
        str: RECALLED.forgotten(FORGOTTEN + b"abcd"),
        RoleUse(Kind.SERVICE).name: RETIRED,
        lock_of: RECALLED,
    },
    "resigned roles": {str: RESIGNED},
    "idle jobs": {str: JOB, RoleUse(Kind.JOB).name: IN_FORCE},
    "stopped services": {str: RECALLED, RoleUse(Kind.SERVICE).name: IN_FORCE, lock_of: RECALLED},
    "held roles": {str: HELD},
}
"""The registers of one role of each kind, by the function that gives their names."""


def add_roles(cluster, kind, numbers):
    for name_of, tenure in KINDS[kind].items():
        decide(cluster, name_of("model"), tenure)
        for node in ("n1", "n2", "n3"):
            ledger = cluster.ledger(node)
            repeat_role(ledger._db.path, name_of("model"), numbers, lambda it, of=name_of: of(f"role-{it}"))
            ledger.last_list = None, b""


@pytest.mark.parametrize("kind", ["forgotten jobs", "forgotten services", "resigned roles"])
@pytest.mark.parametrize("case", ["status", "a drain"])
def test_ten_times_the_retired_roles_cost_no_more(cluster, monkeypatch, kind, case):
    costs = []
    for numbers in (range(200), range(200, 2000)):
        add_roles(cluster, kind, numbers)
        with counting(cluster, monkeypatch) as cost:
            CASES[case](cluster, "")
        costs.append(cost)
    assert all(costs[1][what] <= 1.2 * costs[0][what] for what in ("bytes", "steps")), costs


@pytest.mark.parametrize("kind", ["idle jobs", "stopped services", "held roles"])
def test_a_list_of_many_pages_is_complete_and_its_cost_is_linear(cluster, monkeypatch, kind):
    monkeypatch.setattr(handler, "_MAX_LISTED_ROLES", 20)
    session, steps = cluster.session("n1"), []
    monkeypatch.setattr(session, "holders", None)
    for numbers in (range(100), range(100, 500)):
        add_roles(cluster, kind, numbers)
        with counting(cluster, monkeypatch) as cost:
            listed = read_active(session, Deadline(60))
        steps.append(cost["steps"])
        roles = "model", *(f"role-{number}" for number in range(numbers.stop))
        assert listed == {of(role): tenure for of, tenure in KINDS[kind].items() for role in roles}
    assert steps[1] <= 1.2 * 5 * steps[0]


def test_a_later_page_has_a_new_holder_although_the_voter_has_missed_the_first(cluster):
    ledger = cluster.ledger("n1")
    assert active_names.page(ledger, ListKind.WITH_LEASED, "", 10) == []
    decide(cluster, "web", HELD)
    decide(cluster, "old", RESIGNED)
    handler.handle(ledger, m.Renew(b"attempt1", POLITY, 1, "old", "n1", 1, 60))
    assert active_names.page(ledger, ListKind.WITH_LEASED, "a", 10) == ["old", "web"]


def test_a_use_record_on_a_horizon_is_not_mistaken_for_a_forgotten_role(cluster):
    decide(cluster, "web", RECALLED)
    decide(cluster, RoleUse(Kind.SERVICE).name("web"), IN_FORCE._replace(term=1000, claim=NO_CLAIM))
    assert "web" in read_active(cluster.session("n1"), Deadline(15))


def test_the_kinds_of_list_keep_their_bytes():
    requests = [ListRequest(kind, "web") for kind in ListKind]
    assert [request.text for request in requests] == ["web", "\x02web", "\x03web", "\x04web"]
    assert [ListRequest.of(request.text) for request in requests] == requests


@pytest.mark.parametrize(
    "vacancy",
    [
        RECALLED,
        HELD.emptied(b"\xa7ex\x01laim"),
        VACANT.filled_by("n1", LEASED + b"abcd").emptied(b"claim--2"),
    ],
    ids=["released", "exited", "recalled"],
)
def test_no_number_of_locks_hides_an_elected_role_without_a_leader(cluster, vacancy):
    decide(cluster, "primary", RESIGNED)
    decide(cluster, "rescued", RESIGNED._replace(after=b""))
    for number in range(RECENT_ROLES + 20):
        decide(cluster, f"order-{number}", vacancy, at=LATER + 1)
    view = Status(cluster.settings("n1"), is_once=True).read()
    assert (view.work.vacant[:2], len(view.work.vacant)) == (["primary", "rescued"], RECENT_ROLES + 2)
    assert [row["role"] for row in view.data["roles"] if row["is_leaderless"]] == ["primary", "rescued"]
    assert view.data["may_omit_roles"]


def count_passes_over_all_names(monkeypatch):
    passes, roles = [], Ledger.roles

    def counted_roles(ledger, after="", limit=1000):
        passes.extend([ledger] * (limit < 0))
        return roles(ledger, after, limit)

    monkeypatch.setattr(Ledger, "roles", counted_roles)
    return passes


@pytest.mark.parametrize(
    "registers",
    [
        {RoleUse(Kind.SERVICE).name("web"): VACANT._replace(slot="2")},
        {RoleUse(Kind.SERVICE).name("web"): VACANT._replace(slot="1"), lock_of("web"): RECALLED},
        {RoleUse(Kind.SERVICE, 2).name("web"): VACANT._replace(slot="1"), lock_of("web#2"): RECALLED},
        {"polity:work: mirror r0": HELD},
    ],
    ids=["a retired service", "a stopped managed service", "a stopped seat", "a DRBD record"],
)
def test_a_new_process_does_not_search_the_old_locks_for_a_role(cluster, monkeypatch, registers):
    for role, tenure in {"web": RECALLED, **registers}.items():
        decide(cluster, role, tenure)
    passes = count_passes_over_all_names(monkeypatch)
    roles = local.current_roles(cluster.ledger("n1"))
    assert not passes
    assert ("web" in roles) == (len(registers) > 1)


def test_http_checks_search_the_old_locks_for_a_vacant_service_only_once(cluster, monkeypatch):
    monkeypatch.setattr("polity_cli.monitoring.http.ledger_view._MAX_NAMES", 150)
    decide(cluster, "web", RECALLED)
    decide(cluster, RoleUse(Kind.SERVICE).name("web"), VACANT._replace(slot="1"))
    _, view = quorum_of(cluster, "n1", monkeypatch)
    passes = count_passes_over_all_names(monkeypatch)
    del cluster.ledger("n1").owners  # each reload opens the ledger again
    asyncio.run(view._synchronize(ledger_path(cluster.folder, "polity", "n1")))
    assert "web" in view.names
    assert not passes


@pytest.mark.parametrize("message_bytes", [codec.RESPONSE_BYTES, 5000, REPLY_BYTES])
def test_the_status_has_all_work_however_long_ago_it_changed(cluster, message_bytes):
    cluster.message_bytes = message_bytes
    in_force = VACANT._replace(slot="1")
    failed = VACANT.filled_by("n1", b"claim--1", slot="7").emptied(b"\xa7ex\x01laim")
    long_name = "z" * 128
    for role, tenure in {
        "web": RECALLED,
        "web#2": RECALLED,
        RoleUse(Kind.SERVICE, 2).name("web"): in_force,
        "база": RECALLED,
        lock_of("база"): HELD,
        "report": RECALLED,
        RoleUse(Kind.JOB).name("report"): in_force,
        "unrecorded": failed,
        "migration": VACANT.filled_by(PAUSED, b"claim--1"),
        long_name: HELD,
    }.items():
        decide(cluster, role, tenure)

    view = Status(cluster.settings("n2"), is_once=True).read()
    assert [(service.role, service.seats) for service in view.work.services] == [("web", 2)]
    assert {job.role: job.state for job in view.work.jobs} == {"report": "unknown", "unrecorded": "failed"}
    assert view.work.jobs[1].last.exit_code == 1
    assert [pause.name for pause in view.work.paused] == ["migration"]
    assert [role.role for role in view.work.held] == [long_name]
    assert {"web#2", "база"} <= {row["role"] for row in view.data["roles"]}
    assert len(view.work.vacant) == RECENT_ROLES + 1


def test_the_status_has_vacant_work_among_100_000_names(cluster):
    for role, tenure in {
        "web": RECALLED,
        RoleUse(Kind.SERVICE).name("web"): VACANT._replace(slot="1"),
        "report": RECALLED,
        RoleUse(Kind.JOB).name("report"): VACANT._replace(slot="1"),
        "backup": VACANT.filled_by("n1", b"claim--1", slot="7").emptied(b"\xa7ex\x01laim"),
        "migration": VACANT.filled_by(PAUSED, b"claim--1"),
    }.items():
        decide(cluster, role, tenure)
    cluster.kill("n3")
    add_old_locks(cluster, range(200, 100_000), ["n1", "n2"])

    work = Status(cluster.settings("n1"), is_once=True).read().work
    assert {("web", "down"), ("backup", "failed")} <= {(it.role, it.kind) for it in work.problems}
    assert [job.role for job in work.jobs] == ["backup", "report"]
    assert [pause.name for pause in work.paused] == ["migration"]
    assert len(work.vacant) == RECENT_ROLES


def test_the_status_has_the_locks_that_were_used_last(cluster):
    decide(cluster, "earlier", RECALLED, at=LATER - 1)
    decide(cluster, "a-later", RECALLED, at=LATER + 1)
    vacant = Status(cluster.settings("n2"), is_once=True).read().work.vacant
    assert ("a-later" in vacant, "earlier" in vacant) == (True, False)


def test_undrained_nodes_do_not_push_vacant_roles_out_of_the_status(cluster):
    for name in (mark_of("n3"), lock_of("web")):
        decide(cluster, name, RECALLED, at=LATER + 1)
    view = Status(cluster.settings("n1"), is_once=True).read()
    assert (len(view.work.vacant), view.may_omit_roles) == (RECENT_ROLES, True)


def test_the_status_says_where_to_find_the_older_locks(simulated):
    cluster = simulated(3)
    for count in (RECENT_ROLES - 1, RECENT_ROLES + 1):
        for number in range(count):
            decide(cluster, old_name(number), RECALLED)
        lines = screen(Status(cluster.settings("n1"), is_once=True).read(), shows_all=False)
        assert ("`polity roles` lists all" in lines[-1]) == (count > RECENT_ROLES)


def test_every_stored_form_of_a_name_is_found(cluster):
    decomposed = unicodedata.normalize("NFD", "счёт-старый")
    decide(cluster, decomposed, HELD)
    assert cluster.session("n4").name_of("счёт-старый", deadline=Deadline(15)) == decomposed


def test_a_range_has_its_roles(cluster):
    decide(cluster, "user#2", HELD)
    seating = seats.read_seats(cluster.session("n2"), "user", ["user", "user#2"], Deadline(15))
    assert [seat.tenure for seat in seating.seats] == [VACANT, HELD]


def test_a_voter_that_was_away_does_not_cause_a_full_list(cluster, monkeypatch):
    for number in range(300):
        decide(cluster, f"released-{number}", HELD, nodes=["n1"])
        decide(cluster, f"released-{number}", RECALLED, at=2, nodes=["n2", "n3"])
    add_old_locks(cluster, range(200, 500), ["n2", "n3"])
    session = cluster.session("n1")
    monkeypatch.setattr(session, "holders", None)
    assert len(read_active(session, Deadline(15), with_recent=True)) == RECENT_ROLES


def test_the_records_of_old_locks_with_seats_are_not_listed(cluster):
    for role, tenure in {"old": RECALLED, "busy": RECALLED, "busy#2": HELD}.items():
        decide(cluster, role, tenure)
    for role in ("old", "busy"):
        decide(cluster, RoleUse(Kind.LOCK, 2).name(role), VACANT._replace(slot="1"))
    listed = read_active(cluster.session("n1"), Deadline(15))
    assert listed.keys() == {"busy", "busy#2", RoleUse(Kind.LOCK, 2).name("busy")}


def test_a_short_list_does_not_show_an_old_role_to_http_clients_as_unknown(cluster, monkeypatch):
    monkeypatch.setattr("polity_cli.monitoring.http.ledger_view._MAX_NAMES", 150)
    decide(cluster, "primary", HELD)
    decide(cluster, "old", RECALLED)
    quorum, view = quorum_of(cluster, "n1", monkeypatch)
    assert view.role_count == RECENT_ROLES + 1
    listed = quorum.all_roles()
    assert (listed.find("primary"), listed.find("old")) == (("primary", HELD), None)


def test_names_that_differ_in_case_are_found(cluster):
    for role in ("Счёт", "СЧЁТ", "счёты", unicodedata.normalize("NFD", "сЧёт")):
        decide(cluster, role, HELD)
    found = local.roles_ignoring_case(cluster.ledger("n1"), "счёт")
    assert list(map(names.composed, found)) == ["СЧЁТ", "Счёт", "сЧёт"]


def test_plain_characters_are_visible_and_never_combine():
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute("CREATE TABLE register (role TEXT)")
        db.executemany("INSERT INTO register VALUES (?)", ([chr(code)] for code in range(32, 0xD800)))
        db.executemany("INSERT INTO register VALUES (?)", ([chr(code)] for code in range(0xE000, 0x20000)))
        plain = {
            role for (role,) in db.execute(f"SELECT role FROM register WHERE NOT {indexes.MAY_BE_IRREGULAR}")
        }
    assert plain >= set("aZ~ éñßёЙ中文かカ한אع😀")
    assert not [c for c in plain if names.is_irregular(f"a{c}a") or unicodedata.combining(c)]
    pairs = (unicodedata.decomposition(chr(code)).split() for code in range(0x20000))
    combining = {chr(int(pair[1], 16)) for pair in pairs if len(pair) == 2 and not pair[0].startswith("<")}
    assert not plain & combining


def index_names(path):
    with closing(sqlite3.connect(path)) as db:
        return {name for (name,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'index'")}


def test_a_locked_ledger_opens_without_its_indexes_and_gets_them_later(tmp_path):
    path = str(tmp_path / "ledger")
    Ledger.open(path, "n1").close()
    expected = index_names(path)
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        for name in expected:
            other.execute(f"DROP INDEX {name}")
        other.execute("BEGIN IMMEDIATE")
        with closing(Ledger.open(path, "n1", busy_timeout_s=600)) as ledger:
            assert (ledger.busy_roles(), index_names(path)) == (set(), set())
    Ledger.open(path, "n1").close()
    assert index_names(path) == expected != set()
