"""What can give two copies of a service, or lose its data: what `add` refuses, and what it only reports."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import BadInput
from polity_cli.monitoring.status.setup_problems import find_setup_problems
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.dropins.dangers import dangers_of
from polity_cli.services.units.dropins.neighbours import guarded_requirements
from polity_cli.services.units.fences import watchdog_devices
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources import disks
from polity_cli.services.units.resources.mounts import Mount
from polity_cli.services.units.setup import new_dangers
from polity_cli.services.units.storage.mirror import resources
from tests.setup.paper_node import paper_node

DISK = Mount("/srv", device="/dev/sdb")
GROUP = Definition("db", ("srv.mount", "db.service"), fence="manual")
ALONE = Definition("db", ("db.service",))


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(Mount, "of", lambda unit: DISK)
    monkeypatch.setattr(disks, "layers_below", lambda device: [])
    with paper_node(tmp_path) as made:
        yield made


def subjects(definition):
    return [danger.subject for danger in dangers_of(definition, inspection.look(definition.units))]


def command(line):
    result = "start_time=[n/a] ; stop_time=[n/a] ; pid=0 ; code=(null) ; status=0/0"
    return f"{{ path={line.split()[0]} ; argv[]={line} ; ignore_errors=no ; {result} }}"


@pytest.mark.parametrize(
    ("mount", "file_system", "expected"),
    [
        (DISK, "ext4", ["srv.mount"]),
        (Mount("/srv", source="/nas/image"), "ext4", ["srv.mount"]),
        (DISK, "gfs2", []),
        (Mount("/srv", source="nas:/srv"), "nfs", []),
        (Mount("/srv", source="tmpfs"), "tmpfs", []),
    ],
)
def test_a_disk_that_a_unit_needs_must_be_listed_or_local(node, monkeypatch, mount, file_system, expected):
    monkeypatch.setattr(Mount, "of", lambda unit: mount)
    node.properties = {"db.service": {"Requires": "srv.mount"}, "srv.mount": {"Type": file_system}}
    assert subjects(ALONE) == expected
    assert subjects(GROUP) == subjects(ALONE._replace(local=("srv.mount",))) == []


@pytest.mark.parametrize(("stop", "expected"), [("/bin/umount /srv", ["disk.service"]), ("nft flush", [])])
def test_a_service_that_mounts_a_disk_counts_as_that_disk(node, stop, expected):
    disk = {"Type": "oneshot", "RemainAfterExit": "yes", "ExecStop": command(stop)}
    node.properties = {"db.service": {"Requires": "disk.service"}, "disk.service": disk}
    assert subjects(ALONE) == expected
    assert subjects(GROUP._replace(units=("disk.service", "db.service"))) == []
    assert subjects(ALONE._replace(local=("disk.service",))) == []


@pytest.mark.parametrize(("needed", "count"), [("srv.mount", 1), ("db.service", 0)])
def test_a_unit_must_not_require_the_mount_of_another_role(node, needed, count):
    node.add("service", "add", "srv.mount", "db", "--fence=manual")
    node.properties = {"db.service": {"Requires": "srv.mount"}, "shop.service": {"Requires": needed}}
    shop = Definition("shop", ("shop.service",))
    assert subjects(shop) == ["shop.service without srv.mount"] * count
    assert subjects(shop._replace(local=("srv.mount",))) == []
    assert subjects(GROUP._replace(units=(*GROUP.units, "shop.service"))) == []


def test_a_layer_below_a_disk_must_be_listed_or_local(node, monkeypatch):
    monkeypatch.setattr(disks, "layers_below", lambda device: [disks.Layer(disks.LVM, "data")])
    node.properties = {"group.service": {"ExecStop": command("vgchange -an data")}}
    assert subjects(GROUP) == ["LVM volume group data"]
    assert subjects(GROUP._replace(units=("group.service", *GROUP.units))) == []
    assert subjects(GROUP._replace(local=("data",))) == []


@pytest.mark.parametrize(
    ("fence", "guards_itself", "count"), [("manual", False, 1), ("manual", True, 0), ("disk", False, 0)]
)
def test_a_mirror_needs_a_fence_that_knows_the_current_copy(node, monkeypatch, fence, guards_itself, count):
    monkeypatch.setattr(resources, "devices_below", lambda path: {"drbd0"})
    monkeypatch.setattr(resources, "find", lambda device: SimpleNamespace(name="r0"))
    monkeypatch.setattr(resources, "guards_itself", lambda resource: guards_itself)
    assert len(subjects(GROUP._replace(fence=fence))) == count


@pytest.mark.parametrize(
    ("fence", "mount", "is_virtual", "count"),
    [
        ("watchdog", DISK, True, 1),
        ("watchdog", Mount("/srv", source="/nas/image"), True, 1),
        ("watchdog", DISK, False, 0),
        ("watchdog", Mount("/srv", source="nas:/srv"), True, 0),
        ("watchdog", Mount("/srv", source="//nas/srv"), True, 0),
        ("manual", DISK, True, 0),
        ("disk", DISK, True, 0),
    ],
)
def test_only_a_disk_behind_a_virtual_watchdog_is_at_risk(node, monkeypatch, fence, mount, is_virtual, count):
    monkeypatch.setattr(watchdog_devices, "is_virtual", lambda: is_virtual)
    monkeypatch.setattr(Mount, "of", lambda unit: mount)
    assert subjects(GROUP._replace(fence=fence)) == ["a pause with srv.mount"] * count
    assert subjects(GROUP._replace(fence=fence, is_never_paused=True)) == []


@pytest.mark.parametrize(
    ("kind", "start", "stop", "danger"),
    [
        ("simple", "docker run --name db image", "", "no fence for"),
        ("simple", "podman run --name $NAME image", "", "no fence for"),
        ("oneshot", "virsh start db", "virsh destroy db", "no fence for"),
        ("oneshot", "virsh start db", "", "no stop of"),
        ("oneshot", "/bin/true", "", ""),
        ("simple", "/usr/bin/docker-exporter", "", ""),
        ("simple", "redis-server", "redis-cli shutdown", ""),
    ],
)
def test_what_outlives_its_processes_needs_a_stop_and_a_chosen_fence(node, kind, start, stop, danger):
    node.properties = {
        "db.service": {"Type": kind, "ExecStart": command(start), "ExecStop": stop and command(stop)}
    }
    assert subjects(ALONE) == ([f"{danger} db.service"] if danger else [])
    assert bool(subjects(ALONE._replace(fence="none"))) == (danger == "no stop of")
    assert subjects(ALONE._replace(local=("db.service",))) == []


@pytest.mark.parametrize(
    ("given", "name", "expected"),
    [
        ("dns", "dns.service", True),
        ("dns", "dns", True),
        ("dns", "dns.mount", False),
        ("/opt", "opt.mount", True),
        ("/srv/my-data/", r"srv-my\x2ddata.mount", True),
        ("/opt", "opt-data.mount", False),
    ],
)
def test_local_accepts_a_short_name_or_a_mount_point(given, name, expected):
    assert ALONE._replace(local=(given,)).is_local(name) is expected


@pytest.mark.parametrize(
    ("properties", "expected"),
    [
        ({"db.service": {"BindsTo": "old.service"}}, ["old.service"]),
        (
            {"db.service": {"Requires": "aide.service"}, "aide.service": {"Requires": "srv.mount"}},
            ["srv.mount"],
        ),
        ({"db.service": {"Wants": "old.service srv.mount"}}, ["srv.mount"]),
        ({"db.service": {"Wants": "aide.service"}, "aide.service": {"Requires": "old.service"}}, []),
    ],
)
def test_a_guarded_unit_counts_if_it_is_required_or_a_wanted_mount(node, properties, expected):
    node.properties = properties
    lacking = guarded_requirements(inspection.look(ALONE.units), ["old.service", "srv.mount"])
    assert lacking == [("db.service", unit) for unit in expected]


def test_confirmations_are_stored_and_exported_but_not_compared(node):
    node.add("service", "add", "db", "--local=srv.mount", "--never-paused")
    (service,) = ManagedService.all()
    stored = SupervisorCommand.of(service.command())
    assert service.definition() == ALONE._replace(local=("srv.mount",), is_never_paused=True)
    assert (node.add(*stored.add_args()), list(stored.shared_options())) == ([], ["members"])


def test_a_reported_hint_has_none_of_the_services_options(node):
    node.properties = {"db.service": {"Requires": "srv.mount"}}
    states = inspection.look(ALONE.units)
    (typed,) = dangers_of(ALONE, states, ["--health-cmd=s3cret"])
    (reported,) = dangers_of(ALONE, states)
    assert ("s3cret" in typed.hint, "--local srv.mount" in reported.hint) == (True, True)


@pytest.mark.parametrize(
    ("here", "elsewhere", "silent", "is_recorded", "is_refused"),
    [
        ("", "", [], False, True),
        ("db", "", [], False, False),
        ("db --local=srv.mount", "", [], False, False),
        ("srv.mount db --fence=manual", "", [], True, True),
        ("", "db.service 10.0.0.9/24", [], True, False),
        ("", "srv.mount db.service", ["db3"], True, True),
        ("", "", ["db3"], True, False),
        ("", "", ["db3"], False, True),
        ("", "", [], True, True),
    ],
)
def test_only_a_danger_that_no_node_has_yet_is_refused(
    node, monkeypatch, here, elsewhere, silent, is_recorded, is_refused
):
    node.properties = {"db.service": {"Requires": "srv.mount"}}
    if here:
        node.add("service", "add", *here.split())
    work = WorkReport("db", "service", "tie", members=tuple(elsewhere.split()), fence="none")
    reports = {"db2": NodeReport(work=(work,) if elsewhere else ())}
    monkeypatch.setattr(new_dangers, "read_reports", lambda *_, **__: reports)
    monkeypatch.setattr(new_dangers, "silent_nodes", lambda *_: silent)
    use = SimpleNamespace(kind=Kind.SERVICE) if is_recorded else None
    monkeypatch.setattr(new_dangers.uses, "read", lambda *_: use)
    session = SimpleNamespace(name_of=lambda role, deadline: role)
    dangers = list(dangers_of(ALONE, inspection.look(ALONE.units)))
    with pytest.raises(BadInput, match="stays mounted") if is_refused else nullcontext():
        new_dangers.check(session, ManagedService.of("db"), ALONE, dangers, None)


@pytest.mark.parametrize("phase", ["standby", "ended"])
def test_a_double_mount_is_an_error_also_without_a_supervisor(phase):
    work = WorkReport("db", "service", "tie", phase=phase, mounted_beside="db2")
    (problem,) = find_setup_problems({"db1": NodeReport(work=(work,))})
    assert (problem.level, problem.kind, problem.node) == ("error", "double_mount", "db1")
    assert problem.hint.split("`")[1::2] == ["polity pause --force db", "polity clear db", "polity resume db"]
