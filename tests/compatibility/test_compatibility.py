"""What any release stored still opens, and what the latest release's manual shows keeps working.

The files in `tests/compatibility/data/` and the literals below were made by released code. Never change a
stored file. `commands.json` also has the hidden commands that units and running processes start. Take a
command, option, setting or JSON key away only with an upgrade step in the changelog.
"""

import contextlib
import hashlib
import json
import os
import sqlite3
import tomllib
from pathlib import Path

import click
import pytest

from polity_cli.cli.group import cli
from polity_cli.core.config.settings import load as load_settings
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import FAST, Ballot
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import Leased, Register
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.rollback import ROLLED_BACK, serial_entry
from polity_cli.core.consensus.tenure import MANUAL, OTHER_USER, SURVIVORS, VOTER_LIST, Tenure
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.election.leases import lease_name
from polity_cli.core.membership.absences import VoterMemory
from polity_cli.core.membership.group_rescue.notes import NoteStore
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.core.voter.schema import SCHEMA_VERSION
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.monitoring.reports.serf_setup import needs_token
from polity_cli.roles.failover.service import lock_failover
from polity_cli.roles.guard import state_file
from polity_cli.roles.run import run_locks
from polity_cli.roles.watch.outbox import Outbox
from polity_cli.services.units.supervisor import replacement
from tests.project.docs import config_reference, json_reference
from tests.proofs.simulator.source import replace_source
from tests.support.ledgers import open_ledger

DATA = Path(__file__).parent / "data"


def load(name):
    return json.loads((DATA / name).read_text(encoding="utf-8"))


# What scripts call and people configure; `test_public_names.py` has what programs import


@pytest.mark.parametrize(
    ("words", "options"), load("commands.json").items(), ids=lambda words: str(words)[:30]
)
def test_a_command_has_all_its_former_options(words, options):
    command = cli
    for word in words.split()[1:]:
        command = command.get_command(click.Context(command), word)
    found = {}
    for parameter in command.params:
        kind = list(parameter.type.to_info_dict().get("choices", ())) or parameter.type.name
        kind = "flag" if getattr(parameter, "is_flag", False) or getattr(parameter, "count", False) else kind
        names = [*parameter.opts, *parameter.secondary_opts]
        found |= dict.fromkeys(names, kind)
    assert {name: found.get(name) for name in options} == options


def test_json_answers_have_all_their_former_keys():
    former = load("json.json")

    def keys(table):
        return {key.name: key.kind for key in table}

    assert former["OPERATION"].items() <= keys(json_reference.OPERATION).items()
    assert former["FAILURE"].items() <= keys(json_reference.FAILURE).items()
    for name, table in former["COMMANDS"].items():
        assert table.items() <= keys(json_reference.COMMANDS[name]).items(), name
    for name, table in former["PARTS"].items():
        current = keys(json_reference.PARTS[name])
        if name == "step":  # like the kinds of problems, these may be extended
            assert set(table.pop("kind").split("|")) <= set(current["kind"].split("|"))
        assert table.items() <= current.items(), name
    for name, table in former["HTTP"].items():
        assert table.items() <= keys(json_reference.HTTP[name]).items(), name


def test_the_configuration_file_has_all_its_former_keys():
    """`docs/test_config_reference.py` checks that the program accepts the keys of the reference."""
    for table, former in load("settings.json").items():
        _, _, meanings = config_reference.TABLES[table]
        assert set(former) <= meanings.keys(), table


def test_the_programs_that_handlers_crontabs_and_drbd_name_are_still_installed():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    assert project["scripts"].keys() >= {"polity", "polity-entrypoint", "polity-hook"}


# Files


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "state" / "polity@node-1.ledger")


def restore(path, version):
    """Make a ledger from the dump of one that was written when its schema was new."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.executescript((DATA / f"ledger-schema-{version}.sql").read_text(encoding="utf-8"))


def schema(path):
    """Indexes are left out, because every release reads and writes a ledger with or without them."""
    with contextlib.closing(sqlite3.connect(path)) as db:
        return [
            *db.execute("SELECT type, name, sql FROM sqlite_master WHERE type != 'index' ORDER BY name"),
            *db.execute("PRAGMA user_version"),
        ]


ME = VoterIdentity(bytes(range(1, 9)), b"polity-1", 1, bytes.fromhex("ba471de4849e7482efc7d54a69cc0640"))
SLOTS = "2026-11-24T03:00Z", "2026-11-23T03:00Z", "2026-11-22T03:00Z", "7"
LEADER = Register(
    Ballot(9, b"attempt2"),
    Ballot(7, b"attempt1", FAST),
    Tenure(3, "node-2", b"claim--3", b"claim--2"),
    Ballot(5, b"attempt0"),
    Tenure(1, "node-3", b"claim--1"),
)
LEADER_WITH_SLOTS = LEADER._replace(
    tenure=LEADER.tenure._replace(slot=SLOTS[0], after_slot=SLOTS[1]),
    confirmed=LEADER.confirmed._replace(slot=SLOTS[2], after_slot=SLOTS[3]),
)
LEADER_RELEASED = LEADER_WITH_SLOTS._replace(tenure=LEADER_WITH_SLOTS.tenure._replace(released=True))
SERIAL = 9_000_000_123


def test_a_ledger_opens_with_everything_in_it(path, monkeypatch):
    restore(path, 6)
    replace_source(
        monkeypatch, boot_id=lambda: "0a1b2c3d-0000-4000-8000-000000000006", boottime_s=lambda: 11.0
    )
    before = schema(path)
    ledger = open_ledger(path)
    assert ledger.view("leader") == (ME._replace(serial=SERIAL), LEADER_RELEASED)
    assert ledger.roles() == ["leader"]
    assert ledger.history("leader", 9, -1) == [
        HistoryEntry(5, "node-1", b"claim--5", b"claim--4claim--3", "8", 1_795_546_800, False, "nightly"),
        HistoryEntry(4, None, b"claim--4", b"claim--3", "", 1_795_543_200, True, ""),
    ]
    assert (ledger.last_end("leader"), ledger.last_end("another")) == (3, 0)
    assert ledger.lease("leader") == Leased("node-1", 5, 3_999_999_990, 2_999_999_990)
    assert ledger.known_serials() == {("node-2", b"\2" * 8): 41, ("node-3", b"\3" * 8): ROLLED_BACK}
    record = voter_list_codec.decode_record(ledger.record(ME.digest))
    assert [voter.node for voter in record.voters] == ["node-1", "node-2", "node-3"]
    voter = "node-1", ME.voter
    assert not ledger.is_rolled_back(serial_entry(voter, SERIAL) + serial_entry(voter, 7))
    assert ledger.is_rolled_back(serial_entry(voter, 8))
    ledger.close()
    assert schema(path) == before


def test_a_ledger_is_written_as_before(path):
    """The previous release can go on with the file after a downgrade."""
    restore(path, 6)

    def row():
        with contextlib.closing(sqlite3.connect(path)) as db:
            return db.execute("SELECT * FROM register").fetchall()

    before = row()
    ledger = open_ledger(path)
    for register in (Register(), LEADER_RELEASED):
        with ledger.transaction("leader") as transaction:
            transaction.save(register)
    ledger.close()
    assert row() == before


def test_a_new_ledger_has_the_schema_of_its_version(path, tmp_path):
    """A changed schema needs another version, a migration and a dump of its own."""
    assert SCHEMA_VERSION == 6
    restore(path, SCHEMA_VERSION)
    new = str(tmp_path / "new.ledger")
    open_ledger(new).close()
    assert schema(new) == schema(path)


@pytest.mark.parametrize(
    ("version", "register"),
    [(1, LEADER), (2, LEADER), (3, LEADER_WITH_SLOTS), (4, LEADER_RELEASED), (5, LEADER_RELEASED)],
)
def test_a_ledger_of_an_older_schema_is_migrated(path, tmp_path, version, register):
    restore(path, version)
    ledger = open_ledger(path)
    assert ledger.view("leader") == (ME._replace(serial=(0, 7, SERIAL)[min(version, 3) - 1]), register)
    assert ledger.record(ME.digest)
    ledger.close()
    new = str(tmp_path / "new.ledger")
    open_ledger(new).close()
    assert schema(path) == schema(new)


def test_a_ledger_of_schema_1_has_its_voter_set(path):
    restore(path, 1)
    ledger = open_ledger(path)
    assert ledger.roles() == ["Büro", "leader"]
    assert ledger.register("Büro") == Register(Ballot(1, b"attempt3"))
    ballot = Ballot(3, b"founder1")
    assert ledger.register(VOTER_LIST) == Register(ballot, ballot, Tenure(1, ME.digest.hex(), b"polity-1"))
    ledger.close()


def test_a_ledger_of_schema_2_knows_only_its_latest_serial_number(path):
    restore(path, 2)
    ledger = open_ledger(path)
    voter = "node-1", ME.voter
    assert not ledger.is_rolled_back(serial_entry(voter, 6) + serial_entry(voter, 7)), (
        "older ones were not kept"
    )
    assert ledger.is_rolled_back(serial_entry(voter, 8))
    ledger.close()


def test_the_history_of_a_ledger_of_schema_3_starts_with_its_register(path):
    restore(path, 3)
    ledger = open_ledger(path)
    assert [entry._replace(at=0) for entry in ledger.history("leader", 9, -1)] == [
        HistoryEntry(3, "node-2", b"claim--3", b"claim--2", SLOTS[0], 0, False, ""),
        HistoryEntry(1, "node-3", b"claim--1", b"", SLOTS[2], 0, True, ""),
    ]
    ledger.close()


def test_the_leases_of_a_ledger_of_schema_5_restart(path):
    """The ledger does not record in which boot they were granted, so their age is unknown."""
    restore(path, 5)
    ledger = open_ledger(path)
    assert ledger.lease("leader") == Leased("node-1", 5, 4_000_000_000, 3_000_000_000)
    ledger.close()


@pytest.mark.parametrize(
    ("state", "data"),
    [
        (state_file.GuardState(7, "Büro"), "polity guard 1\nterm 7\nrole Büro\nsum 0ab19369\n"),
        (state_file.GuardState(7), "polity guard 1\nterm 7\nsum 1cd14910\n"),
    ],
)
def test_the_state_file_of_a_guard_is_read_and_written_as_before(tmp_path, state, data):
    path = tmp_path / "backup.term"
    path.write_text(data, encoding="utf-8")
    assert state_file.read(str(path)) == state
    state_file.write(str(path), state)
    assert path.read_text(encoding="utf-8") == data


def test_the_file_of_a_watcher_is_read_and_written_as_before(tmp_path):
    change = {"polity": "98a5", "role": "backup", "term": 8, "holder": None, "previous_term": 7}
    change |= {"seen": "2026-11-24T03:01:00Z", "node": "n2"}
    sink = {"delivered": {"backup": 7}, "knows_all": True, "pending": [change]}
    data = {"version": 1, "polity": "98a5", "sinks": {"webhook": sink}}
    path = tmp_path / "state"
    path.write_text(json.dumps(data), encoding="utf-8")
    outbox = Outbox(str(path), ["webhook"])
    assert [entry._asdict() for entry in outbox.pending("webhook")] == [
        {**change, "address": None, "tags": {}}
    ]
    assert outbox.last_term("98a5", "backup") == 8
    outbox.add("98a5", "backup", 9, "n1", seen="2026-11-24T03:02:00Z", node="n1")
    change = {
        **change,
        "term": 9,
        "holder": "n1",
        "previous_term": 8,
        "seen": "2026-11-24T03:02:00Z",
        "node": "n1",
    }
    sink["pending"].append(change)
    assert json.loads(path.read_text(encoding="utf-8")) == data
    assert set(os.listdir(tmp_path)) == {"state", "state.lock"}
    outbox.close()


def test_the_files_about_other_voters_are_read_as_before(tmp_path):
    """Serf has forgotten n2 and n3, so only these files show that spares may replace them, and when."""
    written_at = 1_795_546_800
    for name, text in load("voter-files-1.json").items():
        (tmp_path / name).write_text(text, encoding="utf-8")
        os.utime(tmp_path / name, (written_at, written_at))
    place = str(tmp_path), "polity", "n1"
    memory, voters, now_s = VoterMemory(*place), ["n2", "n3"], written_at + 60
    assert memory.replaceable([], voters) == {"n2", "n3"}
    assert memory.absences([], voters, now_s).at(now_s) == {"n2": ("left", 60), "n3": ("failed", 60)}
    assert AddressBook(*place).read() == {"n2": "10.0.0.2:7946", "n3": "[fd00::3]:7946"}


def test_the_notes_and_the_term_floor_of_a_rescue_are_read_as_before(tmp_path):
    data = bytes.fromhex(
        "82a56e6f74657393c400a09195c4086e65772d33e8a77291c4086f6c642d69642d2da26e3492ce00"
        "07a12103c3a773617665645f73cb4029000000000000"
    )
    (tmp_path / "polity@n1.rescues").write_bytes(data)
    (rescue,) = NoteStore(load_settings(state_dir=str(tmp_path), config=os.devnull), "n1").read().rescues
    assert rescue[1:] == ((b"old-id--",), "n4", QuorumRule(500001, 3), True)
    assert floor_of(rescue.polity) == 1_000_000


def test_locks_have_their_former_names(tmp_path):
    """Otherwise an old process and a new one would not exclude each other."""
    place = str(tmp_path), "polity", "n1"
    run = run_locks.lock_run(*place, "job", agent="127.0.0.1:7373")
    run.write("job", 5)
    failover = lock_failover(*place)
    assert set(os.listdir(tmp_path)) == {"polity@n1.5e8c9902207afaeb.run", "polity@n1.succession"}
    assert (tmp_path / "polity@n1.5e8c9902207afaeb.run").read_text().rstrip() == '{"role": "job", "term": 5}'
    name = "@polity-run " + hashlib.sha256(b"n1 127.0.0.1:7373 polity job").hexdigest()
    sockets = Path("/proc/net/unix").read_text()
    assert f"{name}\n" in sockets
    assert f"{name} runner\n" in sockets
    run.close()
    failover.close()


def test_a_run_file_that_marks_its_work_as_a_lock_still_opens(tmp_path):
    (tmp_path / "polity@n1.5e8c9902207afaeb.run").write_text('{"role": "job", "term": 5, "lock": 1}')
    with contextlib.closing(run_locks.lock_run(str(tmp_path), "polity", "n1", "job", agent="a:1")) as run:
        assert run.read() == ("job", 5)


def test_a_run_file_of_a_plain_lock_is_read_as_before(tmp_path):
    (tmp_path / "polity@n1.5e8c9902207afaeb.run").write_text(
        '{"role": "job", "term": 5, "id": "a1", "sid": 70, "tick": 9, "scope": "b 4", "uid": 1000, '
        '"left": 1, "plain": 1}'
    )
    with contextlib.closing(run_locks.lock_run(str(tmp_path), "polity", "n1", "job", agent="a:1")) as run:
        record = run.record()
    assert record.is_plain_lock
    assert record.invocation == ("a1", 70, 9, "b 4", True, 1000)


def test_the_locks_that_must_not_fail_over_have_their_former_marks():
    assert [OTHER_USER, SURVIVORS, MANUAL] == [b"\xa7usr", b"\xa7kil", b"\xa7man"]


def test_the_leases_and_the_record_of_an_election_have_their_former_names():
    assert lease_name("job") == "polity:use: lease 5e8c9902207afaeb7120430c585a445f"
    assert lease_name("job", "waiting") == "polity:use: waiting 5e8c9902207afaeb7120430c585a445f"
    assert RoleUse(Kind.ELECTION, 2, lease_s=90).name("job") == "polity:use:5e8c9902207a election 2 90"


def test_a_node_that_was_set_up_with_allow_no_token_still_needs_none(tmp_path):
    settings = load_settings(config=os.devnull, environ={})
    (tmp_path / "polity-node.json").write_text("{}")
    assert needs_token(settings, str(tmp_path))
    (tmp_path / "polity-no-token").touch()
    assert not needs_token(settings, str(tmp_path))


# What a supervisor hands over to the program that replaces it


def test_the_reload_state_of_a_holder_is_read_as_before():
    package = replacement.decode(load("inheritance-1.json")["holder"])
    holding = package.inheritance.holding
    assert (package.addresses, package.caller, package.report) == (["10.0.0.9/24"], 1003, 1004)
    assert sorted(package.descriptors) == [1003, 1004, 1005, 1006, 1007]
    assert (holding.node, holding.seat, holding.work_term, holding.timeout_s) == ("n1", 2, 4, 10)
    assert holding.role == ("web#2", Tenure(5, "n1", b"claim--5"), 100.5)
    assert holding.lock == (lock_of("web#2"), Tenure(8, "n1", b"claim--8"), 101.5)
    assert (holding.is_pinned, holding.is_up) == (True, True)


@pytest.mark.parametrize("node", ["standby", "stopped"])
def test_the_reload_state_of_a_node_without_the_service_is_read_as_before(node):
    inheritance = replacement.decode(load("inheritance-1.json")[node]).inheritance
    assert (inheritance.holding, inheritance.was_stopped) == (None, node == "stopped")


# Messages


ID, VOTER, POLITY, DIGEST = b"attempt1", b"voter--1", b"polity-1", bytes(range(16))
BALLOT, FAST_BALLOT = Ballot(300, b"attempt2"), Ballot(2, b"attempt3", FAST)
HELD = Tenure(5, "n2", b"claim--5", b"claim--4claim--3", "2026-11-24T03:00Z", "8", True)
VACANT = Tenure(4, None, b"claim--4", b"claim--3", "8")
ENTRY = HistoryEntry(5, "n2", b"claim--5", b"claim--4claim--3", "8", 1_795_546_800, True, "nightly")
MESSAGES = [
    (m.Read(ID, POLITY, 7, "Büro"), "960401c408617474656d707431c408706f6c6974792d3107a542c3bc726f"),
    (
        m.Prepare(ID, POLITY, 7, "backup", BALLOT),
        "970402c408617474656d707431c408706f6c6974792d3107a66261636b757093cd012cc408617474656d70743200",
    ),
    (
        m.Accept(ID, POLITY, 7, "backup", BALLOT, HELD, "nightly"),
        "990403c408617474656d707431c408706f6c6974792d3107a66261636b757093cd012cc408617474656d707432009705a26e"
        "32c408636c61696d2d2d35c410636c61696d2d2d34636c61696d2d2d33b1323032362d31312d32345430333a30305aa138c3"
        "a76e696768746c79",
    ),
    (
        m.Stand(ID, POLITY, 7, "backup", FAST_BALLOT, VACANT, HELD, BALLOT, "nightly"),
        "9b0404c408617474656d707431c408706f6c6974792d3107a66261636b75709302c408617474656d707433019704c0c40863"
        "6c61696d2d2d34c408636c61696d2d2d33a138a0c29705a26e32c408636c61696d2d2d35c410636c61696d2d2d34636c6169"
        "6d2d2d33b1323032362d31312d32345430333a30305aa138c393cd012cc408617474656d70743200a76e696768746c79",
    ),
    (
        m.Announce(POLITY, 7, "backup", BALLOT, VACANT),
        "970405c408706f6c6974792d3107a66261636b757093cd012cc408617474656d707432009704c0c408636c61696d2d2d34c4"
        "08636c61696d2d2d33a138a0c2",
    ),
    (
        m.Offer(ID, DIGEST, 1, 3, b"page", True),
        "980406c408617474656d707431c410000102030405060708090a0b0c0d0e0f0103c40470616765c3",
    ),
    (
        m.Delta(ID, DIGEST, DIGEST[::-1], b"delta", False),
        "970409c408617474656d707431c410000102030405060708090a0b0c0d0e0fc4100f0e0d0c0b0a09080706050403020100c4"
        "0564656c7461c2",
    ),
    (m.Fetch(ID, DIGEST, 2), "950407c408617474656d707431c410000102030405060708090a0b0c0d0e0f02"),
    (
        m.ListRoles(ID, POLITY, 7, "backup"),
        "960408c408617474656d707431c408706f6c6974792d3107a66261636b7570",
    ),
    (
        m.ListTenures(ID, POLITY, 7, "backup", 9),
        "97040ac408617474656d707431c408706f6c6974792d3107a66261636b757009",
    ),
    (m.AskQueue(ID, POLITY, "backup"), "950412c408617474656d707431c408706f6c6974792d31a66261636b7570"),
    (
        m.Queue(ID, VOTER, POLITY, 7, RoleQueue(HELD, 5, 1500, 9, (Place("n3", 1, 8, 0),)), 41),
        "98042bc408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107959705a26e32c408636c61696d2d2d35"
        "c410636c61696d2d2d34636c61696d2d2d33b1323032362d31312d32345430333a30305aa138c305cd05dc099194a26e3301"
        "080029",
    ),
    (
        m.AskExcerpt(ID, POLITY, "backup", Place("n3", 1, 8, 0)),
        "960418c408617474656d707431c408706f6c6974792d31a66261636b757094a26e33010800",
    ),
    (
        m.Excerpt(ID, VOTER, POLITY, 7, RoleQueue(HELD, 5, 1500, 9, (Place("n3", 1, 8, 0),)), 12, 41),
        "990430c408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107959705a26e32c408636c61696d2d2d35"
        "c410636c61696d2d2d34636c61696d2d2d33b1323032362d31312d32345430333a30305aa138c305cd05dc099194a26e3301"
        "08000c29",
    ),
    (m.AskEnd(ID, "n2", "backup"), "95040bc408617474656d707431a26e32a66261636b7570"),
    (
        m.Renew(ID, POLITY, 7, "backup", "n2", 5, 60),
        "99040cc408617474656d707431c408706f6c6974792d3107a66261636b7570a26e32053c",
    ),
    (
        m.AskLease(ID, POLITY, 7, "backup"),
        "96040dc408617474656d707431c408706f6c6974792d3107a66261636b7570",
    ),
    (
        m.State(ID, VOTER, POLITY, 7, BALLOT, FAST_BALLOT, HELD, BALLOT, VACANT, 41),
        "9c0421c408617474656d707431c408766f7465722d2d31c408706f6c6974792d310793cd012cc408617474656d7074320093"
        "02c408617474656d707433019705a26e32c408636c61696d2d2d35c410636c61696d2d2d34636c61696d2d2d33b132303236"
        "2d31312d32345430333a30305aa138c393cd012cc408617474656d707432009704c0c408636c61696d2d2d34c408636c6169"
        "6d2d2d33a138a0c229",
    ),
    (
        m.Refusal(ID, VOTER, POLITY, 7, DIGEST, 4, 41),
        "990422c408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107c410000102030405060708090a0b0c0d"
        "0e0f0429",
    ),
    (
        m.Page(ID, VOTER, POLITY, 7, DIGEST, 1, 3, b"page", 41),
        "9b0423c408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107c410000102030405060708090a0b0c0d"
        "0e0f0103c4047061676529",
    ),
    (
        m.Holding(ID, VOTER, POLITY, 7, DIGEST, True, 41),
        "990424c408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107c410000102030405060708090a0b0c0d"
        "0e0fc329",
    ),
    (
        m.RoleList(ID, VOTER, POLITY, 7, ("backup", "Büro"), True, 60, 41),
        "9a0425c408617474656d707431c408766f7465722d2d31c408706f6c6974792d310792a66261636b7570a542c3bc726fc33c"
        "29",
    ),
    (
        m.TenureList(ID, VOTER, POLITY, 7, (ENTRY,), True, 41),
        "990426c408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107919805a26e32c408636c61696d2d2d35"
        "c410636c61696d2d2d34636c61696d2d2d33a138ce6b05deb0c3a76e696768746c79c329",
    ),
    (
        m.ListRegisters(ID, POLITY, 7, "backup"),
        "96040ec408617474656d707431c408706f6c6974792d3107a66261636b7570",
    ),
    (
        m.RegisterList(
            ID,
            VOTER,
            POLITY,
            7,
            (
                ("backup", m.Register(BALLOT, FAST_BALLOT, HELD, BALLOT, VACANT)),
                ("leader", m.Register(BALLOT, BALLOT, HELD, BALLOT, HELD)),
            ),
            True,
            41,
        ),
        "990429c408617474656d707431c408766f7465722d2d31c408706f6c6974792d31079296a66261636b75709302c408617474"
        "656d707433019705a26e32c408636c61696d2d2d35c410636c61696d2d2d34636c61696d2d2d33b1323032362d31312d3234"
        "5430333a30305aa138c393cd012cc408617474656d7074320093cd012cc408617474656d707432009704c0c408636c61696d"
        "2d2d34c408636c61696d2d2d33a138a0c296a66c656164657293cd012cc408617474656d707432009705a26e32c408636c61"
        "696d2d2d35c410636c61696d2d2d34636c61696d2d2d33b1323032362d31312d32345430333a30305aa138c3c0c0c0c329",
    ),
    (
        m.ListBallots(ID, POLITY, 8, "backup"),
        "960411c408617474656d707431c408706f6c6974792d3108a66261636b7570",
    ),
    (
        m.BallotList(
            ID,
            VOTER,
            POLITY,
            8,
            (m.RoleBallots("backup", BALLOT, FAST_BALLOT), m.RoleBallots("old", BALLOT, BALLOT, 4)),
            True,
            BALLOT,
            60,
            41,
        ),
        "9b042ac408617474656d707431c408766f7465722d2d31c408706f6c6974792d31089294a66261636b75709302c408617474"
        "656d7074330193cd012cc408617474656d707432000094a36f6c6493cd012cc408617474656d70743200c004c393cd012cc4"
        "08617474656d707432003c29",
    ),
    (
        m.PrepareMany(ID, POLITY, 8, BALLOT, ("Büro", "leader")),
        "97040fc408617474656d707431c408706f6c6974792d310893cd012cc408617474656d7074320092a542c3bc726fa66c6561"
        "646572",
    ),
    (
        m.AcceptMany(ID, POLITY, 8, BALLOT, (("Büro", HELD), ("leader", VACANT))),
        "970410c408617474656d707431c408706f6c6974792d310893cd012cc408617474656d707432009292a542c3bc726f9705a2"
        "6e32c408636c61696d2d2d35c410636c61696d2d2d34636c61696d2d2d33b1323032362d31312d32345430333a30305aa138"
        "c392a66c65616465729704c0c408636c61696d2d2d34c408636c61696d2d2d33a138a0c2",
    ),
    (m.ListLeases(ID, POLITY, 8), "950413c408617474656d707431c408706f6c6974792d3108"),
    (
        m.RenewMany(ID, POLITY, 8, (m.RunningLease("backup", "n2", 5, 2500),)),
        "960414c408617474656d707431c408706f6c6974792d31089194a66261636b7570a26e3205cd09c4",
    ),
    (
        m.LeaseList(ID, VOTER, POLITY, 8, (m.RunningLease("backup", "n2", 5, 2500),), 41),
        "98042cc408617474656d707431c408766f7465722d2d31c408706f6c6974792d31089194a66261636b7570a26e3205cd09c4"
        "29",
    ),
    (
        m.Beat(ID, POLITY, 7, (m.RunningLease("backup", "n2", 5, 2000),)),
        "960415c408617474656d707431c408706f6c6974792d31079194a66261636b7570a26e3205cd07d0",
    ),
    (
        m.BeatReply(ID, VOTER, POLITY, 7, b"\1\0", 41),
        "98042dc408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107c402010029",
    ),
    (
        m.RunEnd(ID, VOTER, POLITY, 7, 5, 41),
        "980427c408617474656d707431c408766f7465722d2d31c408706f6c6974792d31070529",
    ),
    (
        m.Lease(ID, VOTER, POLITY, 7, "n2", 5, 60, 90, 41),
        "9b0428c408617474656d707431c408766f7465722d2d31c408706f6c6974792d3107a26e32053c5a29",
    ),
]


def test_a_queue_entry_has_its_former_name():
    assert Place("n3", 1, 8, 0).name("backup") == "\x0154d00d867758cef88721d664ef60096a 1 0"


def test_there_is_an_example_of_every_message():
    assert {type(message) for message, _ in MESSAGES} == {*m.Message.__args__, *m.Reply.__args__}


@pytest.mark.parametrize(("message", "data"), MESSAGES, ids=lambda value: type(value).__name__)
def test_a_message_is_read_and_written_as_before(message, data):
    decode = codec.decode_message if isinstance(message, m.Message) else codec.decode_reply
    decoded = decode(bytes.fromhex(data))
    assert type(decoded) is type(message)
    assert decoded == message
    assert codec.encode(message).hex() == data


def test_a_voter_list_is_read_and_written_as_before():
    """Its digest is its name in ledgers and messages."""
    one, two = Enrolled(b"voter--1", "n1"), Enrolled(b"voter--2", "n2")
    voter_sets = VoterSet((one, two), QuorumRule(500_000, 1)), VoterSet((one,), QuorumRule(750_000, 1))
    record = VoterList(b"polity-1", 2, voter_sets)
    data = bytes.fromhex(
        "9401c408706f6c6974792d310292939292c408766f7465722d2d31a26e3192c408766f7465722d2d32a26e32"
        "ce0007a12001939192c408766f7465722d2d31a26e31ce000b71b001"
    )
    assert voter_list_codec.decode_record(data) == record
    assert voter_list_codec.encode_record(record) == data
    assert voter_list_codec.digest(data).hex() == "d0cb50edfe88a338c035925666be0330"
