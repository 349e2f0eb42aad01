"""What `polity init` and `polity join` write, for the files that a machine already has."""

import grp
import json
import os
import tomllib

import pytest

from polity_cli.errors import BadConfiguration, BadInput, SerfUntrusted
from polity_cli.serf.config import read_serf_config
from polity_cli.setup import machine as machines
from polity_cli.setup.admission import current_keys
from polity_cli.setup.files import plan_changes
from polity_cli.setup.keys import parse_keys
from polity_cli.setup.machine import Paths, inspect_machine
from polity_cli.setup.node import SetupRequest, decide_node
from polity_cli.setup.services import write_files
from polity_cli.system.interfaces import OwnAddress
from polity_cli.system.systemd import Unit
from tests.support.needs import demand

KEY = "cG9saXR5LCB0ZXN0ZWQuLg=="
GID = os.getegid() or 1
"""An existing group to which this process may give its files."""


@pytest.fixture
def set_up(tmp_path, monkeypatch):
    """Writes the files of a node into a folder, on a machine without systemd or a running Serf."""
    monkeypatch.setattr(machines.systemd, "find_unit", lambda name: None)
    monkeypatch.setattr(machines, "_running_serf", lambda settings: None)
    monkeypatch.setattr("polity_cli.serf.config.process_at", lambda address: None)
    monkeypatch.setattr("polity_cli.setup.files.GROUP", grp.getgrgid(GID).gr_name)
    paths = Paths(
        str(tmp_path / "polity.toml"),
        str(tmp_path),
        str(tmp_path / "lib/keyring"),
        str(tmp_path / "root.toml"),
    )

    def run(seeds=(), protects=False, **options):
        machine = inspect_machine(paths)
        address = None if machine.config.text("bind") else "127.0.0.9"
        node = decide_node(machine, SetupRequest(**{"address": address, **options}), None)
        keys = current_keys(machine) or ([] if machine.is_foreign else [KEY])
        changes = plan_changes(machine, node, keys, expect=3, seeds=seeds, protects=protects)
        write_files(machine, changes)
        return changes

    return run


def read(path):
    return json.loads(path.read_text())


def test_a_second_run_keeps_the_choices_of_the_first(set_up, tmp_path):
    set_up(["127.0.0.1:7946"], name="n1", has_agent=False)
    again = set_up(["127.0.0.1:7946", "127.0.0.2:7946"])
    assert (again.files, again.restarts_serf) == ([], False)
    assert len(read(tmp_path / "polity.json")["event_handlers"]) == 3
    assert set_up(votes=False).restarts_serf
    (calls_voters,) = read(tmp_path / "polity.json").pop("event_handlers")
    assert calls_voters.startswith("member-join,member-failed,member-leave,")
    assert "tags" not in read(tmp_path / "polity.json")
    assert set_up().files == []


@pytest.mark.parametrize("has_system_file", [False, True])
def test_the_setup_agrees_with_roots_own_file_and_shares_its_access(set_up, tmp_path, has_system_file):
    if has_system_file:
        (tmp_path / "polity.toml").touch()
    (tmp_path / "private").write_text("secret")
    own = 'namespace = "db"\nrpc_addr = "127.0.0.1:7000"\nrpc_auth_file = "private"'
    (tmp_path / "root.toml").write_text(own)
    set_up(name="n1")
    assert read(tmp_path / "polity.json")["tags"] == {"db": "voter"}
    serf = read(tmp_path / "polity-node.json")
    assert (serf["rpc_addr"], serf["rpc_auth"]) == ("127.0.0.1:7000", "secret")
    system = tomllib.loads((tmp_path / "polity.toml").read_text())
    assert (system["rpc_addr"], system["rpc_auth_file"]) == ("127.0.0.1:7000", str(tmp_path / "rpc-token"))
    assert (tmp_path / "rpc-token").read_text() == "secret\n"
    assert set_up().files == []


def test_the_operators_settings_stay(set_up, tmp_path):
    mine = {"node_name": "mine", "bind": "127.0.0.3", "rpc_addr": "127.0.0.1:7000", "rpc_auth": "secret"}
    (tmp_path / "a.json").write_text(json.dumps(mine))
    (tmp_path / "polity.json").write_text('{"tags": {"rack": "7"}, "event_handlers": ["user:x=true"]}')
    (tmp_path / "polity.toml").write_text("# mine\n[roles.a]\npriority = 1", encoding="utf-8-sig")
    set_up(has_http=True, votes=True)
    assert read(tmp_path / "a.json") == mine
    assert read(tmp_path / "polity-node.json") == {"tags": {"polity-expect": "3"}}
    assert read(tmp_path / "polity.json") == {
        "tags": {"rack": "7", "polity": "voter"},
        "event_handlers": ["user:x=true"],
    }
    assert not (tmp_path / "lib").exists(), "a key would cut the node off from its cluster"
    assert tomllib.loads((tmp_path / "polity.toml").read_text()) == {
        "rpc_addr": "127.0.0.1:7000",
        "rpc_auth_file": str(tmp_path / "rpc-token"),
        "roles": {"a": {"priority": 1}},
        "http": {"listen": "127.0.0.3:7380"},
    }
    assert (tmp_path / "rpc-token").stat().st_mode & 0o777 == 0o600
    assert set_up(has_http=True).files == []


def test_a_serf_file_with_only_handlers_does_not_count_as_an_existing_node(set_up, tmp_path):
    (tmp_path / "deploy.json").write_text('{"event_handlers": ["user:x=true"], "log_level": "info"}')
    set_up(name="n1")
    assert read(tmp_path / "lib/keyring") == [KEY]
    assert "log_level" not in read(tmp_path / "polity-node.json")


def test_serfs_user_can_read_the_files_whatever_the_umask(set_up, tmp_path):
    umask = os.umask(0o077)
    try:
        set_up(name="n1")
    finally:
        os.umask(umask)
    assert (tmp_path / "polity.json").stat().st_mode & 0o777 == 0o644


def test_a_file_of_the_operator_that_has_the_key_is_secret(set_up, tmp_path):
    (tmp_path / "polity.json").write_text(json.dumps({"encrypt_key": KEY}))
    assert [file.is_secret for file in set_up(votes=True).files if KEY in file.text] == [True]


def test_no_tag_is_written_if_serf_uses_a_tags_file(set_up, tmp_path):
    (tmp_path / "a.json").write_text(json.dumps({"node_name": "n1", "tags_file": str(tmp_path / "tags")}))
    assert set_up().tags == {"polity": "voter", "polity-expect": "3"}
    assert read(tmp_path / "polity.json") == read(tmp_path / "polity-node.json") == {}


@pytest.mark.parametrize(
    ("file", "options", "error", "words"),
    [
        ('{"node_name": "n1",}', {}, BadConfiguration, "cannot read Serf's file"),
        ('{"node_name": "n1"}', {"name": "n2"}, BadInput, "is called n1"),
        (
            '{"node_name": "n1", "bind": "127.0.0.3"}',
            {"address": "127.0.0.4"},
            BadInput,
            "has the address 127.0.0.3:7946",
        ),
        ('{"tags": {"polity": "voter"}}', {"votes": False}, BadInput, "has the tag polity=voter"),
        (json.dumps({"tags": {"a": "x" * 500}}), {}, BadConfiguration, "limit of 512 bytes"),
        ("{}", {"has_agent": False, "has_http": True}, BadInput, "--http needs"),
        ("{}", {"address": "localhost"}, BadInput, "other machines cannot reach"),
        ("{}", {"name": ""}, BadInput, "node name"),
    ],
)
def test_a_conflict_is_refused_before_a_file_is_written(set_up, tmp_path, file, options, error, words):
    (tmp_path / "a.json").write_text(file)
    with pytest.raises(error, match=words):
        set_up(**{"name": "n1", **options})
    assert [path.name for path in tmp_path.iterdir()] == ["a.json"]


@pytest.mark.parametrize("text", ["{}\n", "  {}\r\n", '"{}"', '[\n  "{}"\n]', "\ufeff{}"])
def test_a_key_is_accepted_in_commonly_pasted_forms(text):
    assert parse_keys(text.format(KEY).encode()) == [KEY]


@pytest.mark.parametrize("text", [KEY[:-5], f"{KEY} {KEY}", "[]", "[1]", f'["{KEY}"', "é" * 44])
def test_an_invalid_key_is_rejected_without_being_shown(text):
    with pytest.raises(BadInput, match="not a valid Serf encryption key") as raised:
        parse_keys(text.encode())
    assert KEY[:10] not in f"{raised.value} {raised.value.hint}"


@pytest.mark.parametrize(
    ("settings", "address"),
    [
        ({}, "10.1.0.5:7946"),
        ({"bind": "0.0.0.0:7000"}, "10.1.0.5:7000"),
        ({"advertise": "10.9.0.1"}, "10.9.0.1:7946"),
    ],
)
def test_a_stopped_serf_has_the_address_of_its_interface(set_up, tmp_path, monkeypatch, settings, address):
    own = [OwnAddress("10.0.0.5", "eth0"), OwnAddress("10.1.0.5", "eth1"), OwnAddress("10.1.0.6", "eth1")]
    monkeypatch.setattr("polity_cli.setup.node.own_addresses", lambda: own)
    (tmp_path / "a.json").write_text(json.dumps({"node_name": "n1", "interface": "eth1", **settings}))
    with pytest.raises(BadInput, match=f"has the address {address}"):
        set_up(address="127.0.0.4")


@pytest.fixture
def token(tmp_path):
    """Gives polity a token for Serf's RPC when called."""
    demand(None if os.geteuid() == 0 else "only root gives files away")

    def give():
        (tmp_path / "token").write_text("secret")
        (tmp_path / "polity.toml").write_text('rpc_auth_file = "token"')

    return give


def set_up_without_token(set_up, folder):
    """Leaves the files as 0.11.0 wrote them."""
    set_up(name="n1")
    file = folder / "polity-node.json"
    file.write_text(json.dumps({key: value for key, value in read(file).items() if key != "rpc_auth"}))
    file.chmod(0o644)
    for name in ("rpc-token", "polity.toml", "polity.env"):
        (folder / name).unlink()


def access(path):
    return path.stat().st_uid, path.stat().st_gid, path.stat().st_mode & 0o777


@pytest.mark.parametrize(
    ("before", "after"),
    [((0, 0, 0o644), (0, 0, 0o600)), ((0, 100, 0o664), (0, 100, 0o600)), ((7, 8, 0o640), (7, 8, 0o640))],
    ids=["public", "public with a group", "closed by the operator"],
)
def test_a_file_that_receives_a_secret_is_made_private(set_up, token, tmp_path, before, after):
    set_up_without_token(set_up, tmp_path)
    file = tmp_path / "polity-node.json"
    os.chown(file, *before[:2])
    file.chmod(before[2])
    token()
    set_up()
    assert read(file)["rpc_auth"] == "secret"
    assert access(file) == after


@pytest.mark.parametrize("name", ["polity-node.json", "lib/keyring"])
def test_a_world_readable_secret_is_made_private_without_a_restart(set_up, token, tmp_path, name):
    token()
    set_up(name="n1")
    (tmp_path / name).chmod(0o644)
    assert not set_up().restarts_serf
    assert access(tmp_path / name) == (0, 0, 0o600)
    assert set_up().files == []


@pytest.mark.parametrize("sign", ["unit", "process", "keyring"])
def test_serf_can_read_the_private_file(set_up, token, tmp_path, monkeypatch, sign):
    set_up_without_token(set_up, tmp_path)
    token()
    if sign == "unit":
        unit = Unit("dead", 0, True, False, f"serf agent -config-dir={tmp_path} ;", "54321")
        monkeypatch.setattr(machines.systemd, "find_unit", {"serf.service": unit}.get)
    elif sign == "process":
        as_user(monkeypatch, 54321)
        trust(tmp_path, 54321)
    else:
        os.chown(tmp_path / "lib/keyring", 54321, -1)
    set_up()
    assert access(tmp_path / "polity-node.json") == (54321, 0, 0o600)


def trust(folder, uid):
    config = folder / "polity.toml"
    config.write_text(f'rpc_user = "{uid}"\n{config.read_text() if config.exists() else ""}')


def as_user(monkeypatch, uid):
    """Lets the program at Serf's RPC address run as this user."""
    monkeypatch.setattr(
        machines, "read_serf_config", lambda *where: read_serf_config(*where)._replace(uid=uid)
    )


@pytest.mark.parametrize(("has_agent", "owner"), [(True, 0), (False, 54321)])
def test_the_voter_can_read_its_copy_of_the_token(set_up, token, tmp_path, monkeypatch, has_agent, owner):
    (tmp_path / "a.json").write_text('{"node_name": "n1", "rpc_auth": "secret"}')
    as_user(monkeypatch, 54321)
    trust(tmp_path, 54321)
    set_up(has_agent=has_agent)
    assert access(tmp_path / "rpc-token") == (owner, 0, 0o600)


def test_another_users_program_does_not_decide_where_the_token_goes(set_up, token, tmp_path, monkeypatch):
    token()
    as_user(monkeypatch, 65534)
    with pytest.raises(SerfUntrusted) as raised:
        set_up(name="n1")
    assert "set rpc_user" in raised.value.hint
    assert not (tmp_path / "polity-node.json").exists()


def assert_protected(folder):
    token = (folder / "rpc-token").read_text().strip()
    assert len(token) == 64
    assert read(folder / "polity-node.json")["rpc_auth"] == token
    assert (folder / "polity.env").read_text() == f'SERF_RPC_AUTH="{token}"\n'
    assert tomllib.loads((folder / "polity.toml").read_text()).keys() == {"rpc_auth_file", "rpc_user"}
    assert access(folder / "rpc-token")[1:] == (GID, 0o640)
    holders = [path for path in folder.rglob("*") if path.is_file() and token in path.read_text()]
    assert [path.name for path in holders if path.stat().st_mode & 0o007] == []


def test_a_new_node_gets_a_token_once(set_up, tmp_path):
    set_up(name="n1")
    assert_protected(tmp_path)
    assert set_up().files == set_up(protects=True).files == []


def test_an_existing_node_gets_a_token_only_on_request(set_up, tmp_path):
    set_up_without_token(set_up, tmp_path)
    assert set_up().files == []
    assert set_up(protects=True).restarts_serf
    assert_protected(tmp_path)


def test_the_operators_serf_gets_no_token(set_up, tmp_path):
    (tmp_path / "a.json").write_text('{"node_name": "n1"}')
    changes = set_up()
    assert [os.path.basename(file.path) for file in changes.files] == ["polity-node.json", "polity.json"]
    assert changes.settings.rpc_auth is None


@pytest.mark.parametrize("written", range(1, 5))
def test_an_interrupted_first_setup_is_protected_by_the_next(set_up, tmp_path, written):
    for file in set_up(name="n1").files[written:]:
        os.unlink(file.path)
    set_up(name="n1")
    assert_protected(tmp_path)


def test_a_purged_token_file_comes_back_with_its_group(set_up, tmp_path):
    set_up(name="n1")
    for name in ("rpc-token", "polity.toml"):
        (tmp_path / name).unlink()
    assert not set_up().restarts_serf
    assert access(tmp_path / "rpc-token")[1:] == (GID, 0o640)


def test_a_token_that_was_added_by_hand_is_kept_and_shared(set_up, tmp_path):
    set_up_without_token(set_up, tmp_path)
    (tmp_path / "rpc-token").write_text('a"$b\\c')
    (tmp_path / "rpc-token").chmod(0o600)
    (tmp_path / "polity.toml").write_text('rpc_auth_file = "rpc-token"')
    set_up()
    assert access(tmp_path / "rpc-token")[2] == 0o600
    set_up(protects=True)
    assert access(tmp_path / "rpc-token")[1:] == (GID, 0o640)
    assert (tmp_path / "polity.env").read_text() == r'SERF_RPC_AUTH="a\"\$b\\c"' + "\n"
