"""How `polity init` and `join` handle a cloned disk. `tests/real/hosts/test_identity.py` boots one."""

import grp
import json
import os
from pathlib import Path

import pytest

from polity_cli.doctor import identity as doctor
from polity_cli.errors import BadInput, Unfit
from polity_cli.setup import clone, services
from polity_cli.setup import machine as machines
from polity_cli.setup.files import plan_changes
from polity_cli.setup.machine import Paths, inspect_machine
from polity_cli.setup.node import SetupRequest, decide_node
from tests.core.voter.marks import hardware as hardware

KEY = "cG9saXR5LCB0ZXN0ZWQuLg=="
INHERITED = ["state/polity@db3.ledger", "state/polity@db3.ledger-wal", "state/lab@db3.ledger", "lib/snapshot"]
NEW_INTERFACE = {"card": "52:54:00:00:00:02"}
COPY = {"host": "db4", "machine_id": "b" * 32}


@pytest.fixture
def join(tmp_path, monkeypatch, hardware):
    """Sets up db3 in a folder, and returns a function that joins again on a machine with another address."""
    monkeypatch.setattr(machines.systemd, "find_unit", lambda name: None)
    monkeypatch.setattr(machines, "_running_serf", lambda settings: None)
    monkeypatch.setattr(machines.LocalMachine, "voter_list", lambda self, node: None)
    monkeypatch.setattr(clone, "is_agent_up", lambda settings, node: False)  # it asks this machine's Serf
    monkeypatch.setattr("polity_cli.serf.config.process_at", lambda address: None)
    monkeypatch.setattr("polity_cli.setup.files.GROUP", grp.getgrgid(os.getegid()).gr_name)
    paths = Paths(
        str(tmp_path / "polity.toml"),
        str(tmp_path),
        str(tmp_path / "lib/keyring"),
        str(tmp_path / "root.toml"),
    )
    (tmp_path / "polity.toml").write_text('state_dir = "state"\n')
    (tmp_path / "state").mkdir()

    def run(at="127.0.0.4", *, new_node=False, name=None):
        monkeypatch.setattr(doctor, "is_local", lambda host: host == at)
        machine = clone.as_new_node(inspect_machine(paths), name, is_asked=new_node)
        node = decide_node(machine, SetupRequest(name, at), None)
        changes = plan_changes(machine, node, [KEY], seeds=["127.0.0.1:7946"])
        if machine.original:
            clone.move_inherited_files(machine, machine.original)
        services.write_files(machine, changes)
        services.claim_machine(machine, node)
        run.notes = node.notes
        return node.name

    assert run("127.0.0.3") == "db3"
    for file in (*INHERITED, "state/guard"):
        (tmp_path / file).write_text(file)
    return run


def contents(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("how", [{"new_node": True}, {"name": "db4"}])
@pytest.mark.parametrize(
    ("change", "has_record", "words"),
    [(COPY, True, "is a copy"), ({"host": "db4"}, True, "may be a copy"), (COPY, False, "may be a copy")],
)
def test_a_clone_is_refused_and_can_become_a_new_node(
    join, hardware, tmp_path, change, has_record, words, how
):
    if not has_record:
        (tmp_path / "state/polity@db3.machine").unlink()
    hardware(**change)
    before = contents(tmp_path)
    with pytest.raises(Unfit, match=words) as refusal:
        join()
    assert "`polity join 127.0.0.1 --new-node`" in refusal.value.hint
    assert contents(tmp_path) == before

    assert join(**how) == "db4"
    (folder,) = tmp_path.glob("state/copy-of-db3.*")
    moved = (*INHERITED, "polity-node.json")
    assert contents(folder) == {Path(file).name: before[file] for file in moved}
    after = contents(tmp_path)
    assert after.keys().isdisjoint(INHERITED)
    assert "state/guard" in after
    assert json.loads(after["polity-node.json"])["bind"] == "127.0.0.4:7946"
    assert join(**how) == "db4"
    assert contents(tmp_path) == after


@pytest.mark.parametrize(
    ("change", "options"),
    [
        pytest.param({}, {"at": "127.0.0.3", "new_node": True}, id="--new-node on the original"),
        pytest.param({"host": "new"}, {"at": "127.0.0.3", "new_node": True}, id="and on a renamed original"),
        pytest.param({}, {}, id="a new address"),
        pytest.param({"machine_id": "b" * 32}, {}, id="a container with another machine id"),
        pytest.param(NEW_INTERFACE, {"at": "127.0.0.3"}, id="a rescued disk"),
        pytest.param(NEW_INTERFACE, {"name": "db3"}, id="a rescued disk at another address"),
        pytest.param(COPY, {"name": "db3"}, id="the operator vouches"),
    ],
)
def test_the_original_keeps_its_name_and_ledger(join, hardware, tmp_path, change, options):
    hardware(**change)
    assert join(**options) == "db3"
    assert join("127.0.0.5") == "db3"
    assert contents(tmp_path).keys() >= set(INHERITED)


@pytest.mark.parametrize(
    ("change", "options", "words"),
    [
        ({}, {"at": "127.0.0.3", "name": "db4"}, "appears to be db3 itself"),
        ({}, {}, "needs a name other than db3"),
        (NEW_INTERFACE, {}, "needs a name other than db3"),
        (COPY, {"name": "db3"}, "needs a name other than db3"),
        (COPY, {"at": "127.0.0.3"}, "still has the address of db3"),
    ],
)
def test_a_new_node_needs_a_name_and_an_address_of_its_own(join, hardware, tmp_path, change, options, words):
    hardware(**change)
    before = contents(tmp_path)
    with pytest.raises(BadInput, match=words):
        join(new_node=True, **options)
    assert contents(tmp_path) == before


def test_a_clone_with_the_same_host_name_does_not_silently_take_a_new_address(join, hardware):
    hardware(**NEW_INTERFACE)
    with pytest.raises(Unfit, match="may be a copy of db3: it has different network interfaces") as refusal:
        join()
    assert "--new-node --name NAME`" in refusal.value.hint


def test_an_undetectable_clone_becomes_a_new_node_when_given_a_new_name(join, tmp_path):
    (tmp_path / "a.json").write_text(json.dumps({"tags_file": str(tmp_path / "tags")}))
    (tmp_path / "tags").write_text('{"polity": "voter", "primary": "yes"}')
    assert join(new_node=True, name="db4") == "db4"
    assert contents(tmp_path).keys().isdisjoint([*INHERITED, "tags"])


def test_the_operators_name_for_serf_is_not_overwritten(join, hardware, tmp_path):
    (tmp_path / "polity-node.json").rename(tmp_path / "mine.json")
    hardware(**COPY)
    with pytest.raises(BadInput, match="your Serf configuration names this node db3"):
        join(new_node=True)


@pytest.mark.parametrize("change", [{}, COPY], ids=["moved", "copied"])
def test_a_table_with_the_former_address_is_pointed_out(join, hardware, tmp_path, change):
    (tmp_path / "polity.toml").write_text('state_dir = "state"\n[http]\nlisten = "127.0.0.3:7380"\n')
    hardware(**change)
    join(new_node=bool(change))
    (note,) = join.notes
    assert "still has 127.0.0.3: change it to 127.0.0.4" in note


def test_a_clone_leaves_the_files_in_a_shared_state_directory_alone(join, hardware, tmp_path, monkeypatch):
    monkeypatch.setattr(clone, "is_on_network", lambda path: True)
    hardware(**COPY)
    assert join(new_node=True) == "db4"
    assert [file for file in INHERITED if not (tmp_path / file).exists()] == ["lib/snapshot"]
