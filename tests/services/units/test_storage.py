"""The search for the disks of `--fence disk`, and what the commands do to them."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli.core.wire.managed_services import Effect
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import BadInput, NoQuorum, StillWorking, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import disks, mount_table
from polity_cli.services.units.setup import disk_fence
from polity_cli.services.units.storage import devices, reservations, scsi
from polity_cli.services.units.storage.interface import Access
from polity_cli.services.units.storage.shared import SharedDisks
from polity_cli.system import systemd
from polity_cli.system.stop import Stop
from tests.proofs.simulator.scsi import LioTarget, Target

DB = Definition("db", ("srv.mount", "db.service"), fence="disk")
TWO_PATHS = ("sda", "sdb")
NO_QUORUM = Mock(side_effect=NoQuorum("no answer"))


@pytest.fixture
def block_devices(tmp_path, monkeypatch):
    """sda has two partitions, and dm-1 is LUKS on the multipath of sdb and sdc. No volume group is active."""
    files = {
        "sda/sda1/partition": "1",
        "sda/sda2/partition": "2",
        "sdb/holders/dm-0": "",
        "sdc/holders/dm-0": "",
        "dm-0/dm/uuid": "mpath-36",
        "dm-0/slaves/sdb": "",
        "dm-0/slaves/sdc": "",
        "dm-1/dm/uuid": "CRYPT-LUKS2",
        "dm-1/slaves/dm-0": "",
    }
    block = tmp_path / "class/block"
    for path, text in files.items():
        (block / path).parent.mkdir(parents=True, exist_ok=True)
        (block / path).write_text(text)
    for name in ("sda1", "sda2"):
        (block / name).symlink_to(f"sda/{name}")
    answers = {
        "--select=vg_name=shared": "  /dev/sda2\n  /dev/dm-0\n",
        "--select=vg_name=partial": "  /dev/sda2\n  [unknown]\n",
        "LABEL=vault": "/dev/sdb\n",
    }
    monkeypatch.setattr(devices, "SYS", str(tmp_path))
    monkeypatch.setattr(devices, "program", lambda name, package: name)
    monkeypatch.setattr(systemd, "run", lambda *words, **_: answers.get(words[-1], ""))
    monkeypatch.setattr(disks, "source_of", {"srv.mount": "/dev/sda2", "mail.mount": "/dev/sda1"}.get)
    monkeypatch.setattr(ManagedService, "all", list)


def _below(source, *layers):
    units = (*(f"{layer}.service" for layer in layers), *DB.units)
    return devices.disks_below(DB._replace(units=units), [source])


@pytest.mark.usefixtures("block_devices")
def test_the_disks_are_found_below_active_and_inactive_layers():
    assert _below("/dev/sda2") == ["sda"]
    assert _below("/dev/dm-1") == ["dm-0"]
    assert _below("/dev/mapper/shared-data") == ["dm-0", "sda"]
    assert _below("/dev/disk/by-uuid/1", "volume-group@shared", "luks-volume@inner") == ["dm-0", "sda"]
    assert _below("/dev/inner/data", "luks-volume@vault", "volume-group@inner") == ["dm-0"]


@pytest.mark.usefixtures("block_devices")
@pytest.mark.parametrize(
    "line", [["/dev/sdx", "volume-group@shared"], ["/dev/partial/data"], ["/dev/sda", "luks-volume@lost"]]
)
def test_a_missing_disk_is_not_ignored(line):
    with pytest.raises(Unfit, match="cannot find"):
        _below(*line)


@pytest.mark.usefixtures("block_devices")
@pytest.mark.parametrize("name", ["nvme0n1", "vdb", "md0", "loop0"])
def test_unsupported_devices_are_refused_with_a_list_of_usable_fences(name):
    with pytest.raises(Unfit, match="not a SCSI disk") as refusal:
        scsi.disk_named(name)
    assert "--fence manual" in refusal.value.hint


@pytest.mark.usefixtures("block_devices")
def test_a_disk_with_the_system_or_another_role_is_refused(monkeypatch):
    monkeypatch.setattr(
        mount_table, "own_entries", lambda: [mount_table.MountEntry("8:1", "/", "/", "", "/dev/sda1")]
    )
    with pytest.raises(BadInput, match="/ is on /dev/sda too"):
        SharedDisks(DB).admit("a")
    monkeypatch.setattr(
        ManagedService, "all", lambda: [Mock(definition=lambda: Definition("mail", ("mail.mount",)))]
    )
    with pytest.raises(BadInput, match="the role mail is on"):
        SharedDisks(DB).admit("a")


def test_a_missing_tool_is_reported_with_its_package(tmp_path, monkeypatch):
    monkeypatch.setattr(disks, "SYSTEM_PATH", str(tmp_path))
    with pytest.raises(Unfit, match="sg_persist") as refusal:
        scsi.run("sg_persist")
    assert "sg3-utils" in refusal.value.hint


class _Site:
    """The nodes a and b, of which a has reserved the disk."""

    def __init__(self, patch, kind=Target, **options):
        self.target = kind("ab", **options)
        self.target.attach(patch, lambda *words: self.target.run(self.node, *words))
        patch.setattr(ManagedService, "all", list)
        self.take("a", 1)

    def on(self, node, definition=DB):
        self.node = node
        return SharedDisks(definition)

    def take(self, node, term, confirm=lambda: None):
        self.on(node).take(Access(None, node, term, confirm, Stop()), is_in_use=False)

    @property
    def writers(self):
        return [node for node in "ab" if self.target.writing_paths(node)]


def test_abort_and_persistence_are_requested_if_the_disk_supports_them(monkeypatch):
    site = _Site(monkeypatch, is_complete=True)
    assert site.on("b").admit("b") == []
    site.take("b", 3)
    site.on("b").check_holder(Access(None, "b", 3, NO_QUORUM, Stop()))
    site.target.restart()
    assert (site.writers, site.target.aborted) == (["b"], {site.target.sessions["a", "sda"]})


def test_a_disk_that_loses_its_reservation_is_a_warning_and_without_a_quorum_an_error(monkeypatch):
    site = _Site(monkeypatch)
    assert "loses its reservation" in site.on("b").admit("b")[0]
    site.target.restart()
    (problem,) = site.on("a").check_holder(Access(None, "a", 1, NO_QUORUM, Stop())).problems
    assert (problem.effect, site.target.keys) == (Effect.UNGUARDED, {})


@pytest.mark.parametrize("node", "ab")
def test_an_unconfirmed_attempt_does_not_change_write_access(node, monkeypatch):
    site = _Site(monkeypatch)
    with pytest.raises(NoQuorum):
        site.take(node, 3, NO_QUORUM)
    assert site.writers == ["a"]


def test_the_reservation_of_another_role_is_neither_taken_nor_cleared(monkeypatch):
    site = _Site(monkeypatch)
    mail = site.on("b", DB._replace(role="mail"))
    with pytest.raises(Unfit, match="another role or program"):
        mail.take(Access(None, "b", 1, Mock(), Stop()), is_in_use=False)
    mail.unfence(Mock(node="b"))
    assert site.writers == ["a"]


def test_the_fence_test_passes_only_if_each_path_is_refused(monkeypatch):
    site = _Site(monkeypatch, paths=("sda", "sdb"))
    assert site.on("b").prove_refusal("b") == ["/dev/dm-0 refuses writes from b, over /dev/sda, /dev/sdb"]
    with pytest.raises(StillWorking):
        site.on("a").prove_refusal("a")
    site.target.sessions["b", "sdb"] = site.target.sessions["a", "sdb"]
    with pytest.raises(Unfit, match="sdb is reserved, but still accepts writes from b"):
        site.on("b").prove_refusal("b")
    site.target.sessions["b", "sda"] = site.target.sessions["a", "sda"]
    with pytest.raises(Unfit, match="cannot distinguish this node from the node that has reserved it"):
        site.on("b").admit("b")
    site.target.restart()
    with pytest.raises(Unfit, match="no reservation"):
        site.on("b").prove_refusal("b")


@pytest.mark.parametrize(
    ("fence_of_a", "news", "writers"),
    [("disk", "still set up on a", "a"), (None, "a did not answer", "a"), ("manual", "no longer", "ab")],
)
def test_only_the_last_node_with_the_fence_frees_the_disk(fence_of_a, news, writers, monkeypatch):
    site = _Site(monkeypatch)
    site.on("b")
    session = Mock(node="b", members=lambda: [SimpleNamespace(name="a", is_retired=False)])
    session.voter_list().voters = []
    reports = {"a": NodeReport(work=(WorkReport("db", fence=fence_of_a),))} if fence_of_a else {}
    monkeypatch.setattr(disk_fence, "session_for", lambda line: nullcontext(session))
    monkeypatch.setattr(disk_fence, "read_reports", lambda *_, **__: reports)
    monkeypatch.setattr(disk_fence, "storage_of", SharedDisks)
    assert news in disk_fence.leave(None, DB, had_fence=True)
    assert site.writers == list(writers)


@pytest.mark.parametrize("paths", [("sda",), TWO_PATHS])
def test_add_reports_the_missing_directory_of_lio_and_leaves_no_key(paths, monkeypatch):
    site = _Site(monkeypatch, LioTarget, paths=paths)
    site.on("a").unfence(Mock(node="a"))
    assert site.on("a").admit("a") == []
    site.target.has_directory = False
    with pytest.raises(Unfit, match="cannot save reservations") as refusal:
        site.on("b").admit("b")
    assert "`mkdir -p /etc/rtslib-fb-target/pr`" in refusal.value.hint
    assert site.target.keys == {}


@pytest.mark.parametrize("paths", [("sda",), TWO_PATHS])
def test_a_directory_that_disappears_later_is_reported_and_does_not_disturb_the_holder(paths, monkeypatch):
    site = _Site(monkeypatch, LioTarget, paths=paths)
    site.target.has_directory = False
    assert not site.on("a").check_holder(Access(None, "a", 1, NO_QUORUM, Stop())).problems
    with pytest.raises(Unfit, match="cannot save reservations"):
        site.on("a").admit("a")
    with pytest.raises(Unfit, match="cannot save reservations"):
        site.take("b", 3)
    assert site.writers == ["a"]


def test_add_keeps_a_key_that_the_supervisor_has_just_registered(monkeypatch):
    site = _Site(monkeypatch)
    site.target.reserved_by = None
    before = dict(site.target.keys)
    site.on("a").admit("a")
    assert site.target.keys == before


def test_periodic_checks_and_adding_a_standby_register_nothing(monkeypatch):
    site = _Site(monkeypatch, LioTarget, paths=TWO_PATHS)
    before = site.target.saves
    site.on("a").check_holder(Access(None, "a", 1, NO_QUORUM, Stop()))
    site.on("b").admit("b")
    site.on("b").check_standby(None)
    assert site.target.saves == before


def test_an_alua_standby_path_is_tested_and_not_assumed_to_be_fenced(monkeypatch):
    site = _Site(monkeypatch, LioTarget, paths=TWO_PATHS)
    site.target.standby_paths.add("sdb")
    assert site.on("b").prove_refusal("b") == ["/dev/dm-0 refuses writes from b, over /dev/sda, /dev/sdb"]
    scsi.ScsiDisk("sdb").register(1)
    with pytest.raises(Unfit, match="sdb is reserved, but still accepts writes from b"):
        site.on("b").prove_refusal("b")


def test_a_node_that_succeeds_itself_after_a_new_login_can_write_on_every_path(monkeypatch):
    site = _Site(monkeypatch, LioTarget, paths=TWO_PATHS)
    for path in TWO_PATHS:
        site.target.log_in("a", path)
    site.take("a", 3)
    assert (site.writers, site.target.writing_paths("a")) == (["a"], list(TWO_PATHS))


def test_the_holder_restores_a_path_that_an_earlier_version_left_blocked(monkeypatch):
    site = _Site(monkeypatch, LioTarget, paths=TWO_PATHS)
    site.target.log_in("a", "sdb")
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr(reservations, "restore_blocked_paths", Mock())
        site.take("a", 3)
    assert site.target.writing_paths("a") == ["sda"]
    site.on("a").check_holder(Access(None, "a", 3, Mock(), Stop()))
    assert site.target.writing_paths("a") == list(TWO_PATHS)


def test_a_key_from_a_previous_login_does_not_prevent_a_failover(monkeypatch):
    site = _Site(monkeypatch, LioTarget)
    site.on("b")
    scsi.ScsiDisk("sda").register(1)
    site.target.log_in("b", "sda")
    site.take("b", 3)
    assert site.writers == ["b"]


def test_a_key_registered_while_the_role_is_being_confirmed_is_removed_before_the_start(monkeypatch):
    site = _Site(monkeypatch)
    late_registrations = [("sg_persist", "--out", "--register-ignore", "--param-sark=0x1", "/dev/sda")]

    def confirm():
        if late_registrations:
            site.target.run("a", *late_registrations.pop())

    site.take("b", 3, confirm)
    assert site.writers == ["b"]
