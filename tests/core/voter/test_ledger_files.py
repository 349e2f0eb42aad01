"""Commands leave the ledgers of other nodes alone, because those may be open on other machines."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.cli.membership.rescue import _choose_ledger
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.rescue import find_ledger
from polity_cli.core.voter import identity
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.doctor.node import check_state_dir, former_names
from polity_cli.errors import Unfit
from polity_cli.system import disks
from tests.core.voter.marks import hardware as hardware
from tests.real.cluster.commands import ask, ok


def add_remote_ledger(state_dir, node, scratch):
    """Create the files of an open ledger without its locks, which is how another machine sees it."""
    with closing(Ledger.open(ledger_path(str(scratch), "polity", node), node)):
        for file in scratch.glob(f"polity@{node}.ledger*"):
            shutil.copy(file, state_dir)
    assert f"polity@{node}.ledger-wal" in files_of(state_dir, node)


def files_of(state_dir, node):
    return {file.name: file.read_bytes() for file in Path(state_dir).glob(f"polity@{node}.ledger*")}


@pytest.fixture
def mount(tmp_path, monkeypatch):
    def make(kind):
        (tmp_path / "mounts").write_text(f"/dev/a / ext4 rw 0 0\nb {tmp_path}/our\\040home {kind} rw 0 0\n")
        monkeypatch.setattr(disks, "_MOUNTS", tmp_path / "mounts")
        (tmp_path / "our home").mkdir()
        return str(tmp_path / "our home")

    return make


@pytest.mark.slow
def test_commands_do_not_change_another_nodes_ledger(cluster, tmp_path):
    (node,) = cluster(1, voters="agent").nodes
    add_remote_ledger(node.state_dir, "web2", tmp_path)
    before = files_of(node.state_dir, "web2")
    ok(ask(node, "found", "--expect", "1", "--wait"))
    for command in ("elect primary", "doctor", "status", "voters", "voters rescue --show", "dissolve"):
        node.polity(*command.split())
        assert files_of(node.state_dir, "web2") == before, command


@pytest.mark.parametrize("kind", ["nfs4", "cifs", "fuse", "fuse.sshfs"])
def test_doctor_warns_about_a_network_file_system_and_suspects_no_rename(mount, kind, tmp_path):
    settings = Settings("", None, mount(kind), "polity", None)
    add_remote_ledger(settings.state_dir, "web2", tmp_path)
    (finding,) = check_state_dir(settings)
    assert finding.level == "warn"
    assert f"file system ({kind})" in finding.text
    assert not former_names(settings, "web1")
    assert not disks.is_on_network(settings.state_dir + "s")


@pytest.mark.parametrize("kind", ["tmpfs", "nfs4"])
def test_the_advice_to_move_the_state_directory_also_works_for_cron(mount, kind):
    (finding,) = check_state_dir(Settings("", None, mount(kind), "polity", None))
    assert "Set state_dir in polity.toml" in finding.advice
    assert "restore the cron line" in finding.advice


@pytest.mark.parametrize("kind", ["xfs", "fuseblk", "fuse.fuse-overlayfs"])
def test_a_local_file_system_is_not_on_the_network(mount, kind):
    assert not disks.is_on_network(mount(kind))


@pytest.mark.parametrize(("kind", "named"), [("nfs", None), ("nfs", "web2"), ("ext4", "web2")])
def test_a_rescue_opens_a_shared_ledger_only_on_its_own_machine(mount, tmp_path, hardware, kind, named):
    state_dir = mount(kind)
    if named:
        add_remote_ledger(state_dir, "web1", tmp_path)
    add_remote_ledger(state_dir, "web2", tmp_path)
    before = files_of(state_dir, "web2")
    hardware(host="second")
    identity.Identity(state_dir, "polity", "web2").claim()
    hardware(host="first")
    with pytest.raises(Unfit, match="another machine may be using it"):
        find_ledger(state_dir, "polity", named)
    assert files_of(state_dir, "web2") == before
    hardware(host="second")
    assert find_ledger(state_dir, "polity", named)[0] == "web2"


def test_among_ledgers_on_nfs_a_rescue_takes_that_of_the_local_serf_node(mount, cluster, tmp_path):
    (node,) = cluster(1, voters="none").nodes
    settings = Settings(node.rpc_addr, None, mount("nfs"), "polity", None)
    for name in ("n1", "web2"):
        add_remote_ledger(settings.state_dir, name, tmp_path)
    assert _choose_ledger(settings, None)[0] == "n1"
    with pytest.raises(Unfit, match="another machine may be using it"):
        _choose_ledger(settings, "web2")
