"""What `polity init` and `polity join` write, for the files that a machine already has."""

import json
import os
import tomllib

import pytest

from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.setup import machine as machines
from polity_cli.setup.admission import current_keys
from polity_cli.setup.files import plan_changes
from polity_cli.setup.keys import parse_keys
from polity_cli.setup.machine import Paths, inspect_machine
from polity_cli.setup.node import Request, decide_node
from polity_cli.setup.services import write_files

KEY = "cG9saXR5LCB0ZXN0ZWQuLg=="


@pytest.fixture
def set_up(tmp_path, monkeypatch):
    """Writes the files of a node into a folder, on a machine without systemd or a running Serf."""
    monkeypatch.setattr(machines.systemd, "find_unit", lambda name: None)
    monkeypatch.setattr(machines, "_running_serf", lambda settings: None)
    monkeypatch.setattr("polity_cli.serf.config.process_at", lambda address: None)
    paths = Paths(str(tmp_path / "polity.toml"), str(tmp_path), str(tmp_path / "lib/keyring"))

    def run(seeds=(), **options):
        machine = inspect_machine(paths)
        address = None if machine.config.text("bind") else "127.0.0.9"
        node = decide_node(machine, Request(**{"address": address, **options}), None)
        keys = current_keys(machine) or ([] if machine.is_foreign else [KEY])
        changes = plan_changes(machine, node, keys, expect=3, seeds=seeds)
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
    assert read(tmp_path / "polity.json") == {}
    assert set_up().files == []


def test_the_operators_settings_stay(set_up, tmp_path):
    mine = {"node_name": "mine", "bind": "127.0.0.3", "rpc_addr": "127.0.0.1:7000", "rpc_auth": "secret"}
    (tmp_path / "a.json").write_text(json.dumps(mine))
    (tmp_path / "polity.json").write_text('{"tags": {"rack": "7"}, "event_handlers": ["user:x=true"]}')
    (tmp_path / "polity.toml").write_text("# mine\n[roles.a]\npriority = 1", encoding="utf-16")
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


def test_a_file_with_only_handlers_is_no_node(set_up, tmp_path):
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
    assert (tmp_path / "polity-node.json").stat().st_mode & 0o777 == 0o644


def test_a_file_of_the_operator_that_has_the_key_is_secret(set_up, tmp_path):
    (tmp_path / "polity.json").write_text(json.dumps({"encrypt_key": KEY}))
    assert [file.is_secret for file in set_up(votes=True).files if KEY in file.text] == [True]


def test_no_tag_is_written_beside_a_tags_file(set_up, tmp_path):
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
def test_a_key_is_read_as_people_paste_it(text):
    assert parse_keys(text.format(KEY).encode()) == [KEY]


@pytest.mark.parametrize("text", [KEY[:-5], f"{KEY} {KEY}", "[]", "[1]", f'["{KEY}"', "é" * 44])
def test_what_is_no_key_is_refused_and_not_quoted(text):
    with pytest.raises(BadInput, match="not a key") as raised:
        parse_keys(text.encode())
    assert KEY[:10] not in f"{raised.value} {raised.value.hint}"
