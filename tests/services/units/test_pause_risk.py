"""What polity says before and after a pause of a machine with a shared disk."""

import pytest

from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.monitoring.status.setup_problems import find_setup_problems
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.fences import watchdog_devices
from polity_cli.services.units.resources.mounts import Mount
from polity_cli.services.units.setup.pause_risk import advice_on_pauses

DISK = Mount("/srv", device="/dev/sdb")


@pytest.mark.parametrize(
    ("fence", "mount", "is_virtual", "warnings"),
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
def test_only_a_disk_behind_a_virtual_watchdog_is_at_risk(monkeypatch, fence, mount, is_virtual, warnings):
    monkeypatch.setattr(watchdog_devices, "is_virtual", lambda: is_virtual)
    monkeypatch.setattr(Mount, "of", lambda unit: mount)
    advice = list(advice_on_pauses(Definition("db", ("srv.mount", "db.service"), fence=fence)))
    assert len(advice) == warnings
    assert all("srv.mount" in problem and "--fence disk" in hint for problem, hint in advice)


@pytest.mark.parametrize("phase", ["standby", "ended"])
def test_a_double_mount_is_an_error_also_without_a_supervisor(phase):
    work = WorkReport("db", "service", "tie", phase=phase, mounted_beside="db2")
    (problem,) = find_setup_problems({"db1": NodeReport(work=(work,))})
    assert (problem.level, problem.kind, problem.node) == ("error", "double_mount", "db1")
    assert problem.hint.split("`")[1::2] == ["polity pause db", "polity clear db", "polity resume db"]
