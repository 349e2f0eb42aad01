"""Reads DRBD's configuration with the real drbdadm, in dry runs that do not involve the kernel."""

import os
from pathlib import Path

import pytest

from polity_cli.errors import Unfit
from polity_cli.services.units.storage.mirror import configuration, drbd, handler, resources
from polity_cli.services.units.storage.mirror.keeper import MirrorController
from polity_cli.system import systemd
from tests.support.needs import demand

pytestmark = pytest.mark.slow

DRBDADM = "/lib/drbd/drbdadm-84"
STATUS = " 0: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----\n"
COMMON = "global { usage-count no; } common { disk { fencing resource-and-stonith; } }"
RESOURCE = f"""resource r0 {{
    device /dev/drbd0; disk /dev/vg/r0; meta-disk internal;
    handlers {{ fence-peer "/usr/bin/polity service fence-peer"; }}
    on "{os.uname().nodename}" {{ address 127.0.0.1:7789; }}
    on peer {{ address 127.0.0.2:7789; }}
}}
"""
DRAFT = RESOURCE.replace("r0", "r1").replace("drbd0", "drbd1")


@pytest.fixture
def calls():
    return []


@pytest.fixture
def folder(tmp_path, monkeypatch, calls):
    """Return the folder that stands for /etc/drbd.d."""
    demand(None if os.path.exists(DRBDADM) else "drbd-utils is not installed")
    main_file = tmp_path / "drbd.conf"
    main_file.write_text('include "drbd.d/global_common.conf";\ninclude "drbd.d/*.res";\n')
    folder = tmp_path / "drbd.d"
    folder.mkdir()
    (folder / "global_common.conf").write_text(COMMON)
    (folder / "r0.res").write_text(RESOURCE)

    def run(program, *words):
        calls.append((program, *words))
        if program == "drbdsetup":
            return Path(__file__).with_name("show.txt").read_text()
        return systemd.run(DRBDADM, "--dry-run", f"--config-file={main_file}", *words)

    monkeypatch.setattr(drbd, "run", run)
    monkeypatch.setattr(drbd, "status", lambda: STATUS)
    monkeypatch.setattr(resources.shutil, "which", lambda name, **_: "/usr/bin/polity")
    monkeypatch.setattr(configuration, "MAIN_FILES", (str(main_file),))
    monkeypatch.setattr(configuration, "REGISTRY", str(tmp_path))
    monkeypatch.setattr(handler, "FOLDER", str(tmp_path / "run"))
    return folder


@pytest.mark.parametrize("name", ["fence-peer", "outdate-peer"])
@pytest.mark.parametrize(("after", "is_accepted"), [("handlers {", False), ('fence-peer";', True)])
def test_polity_checks_the_handler_that_drbd_runs(folder, name, after, is_accepted):
    (folder / "r0.res").write_text(RESOURCE.replace(after, f'{after} {name} "crm-fence-peer.sh";'))
    assert ("polity" in drbd.run("drbdadm", "fence-peer", "r0")) == is_accepted
    problems = list(resources.problems(resources.find("/dev/drbd0")))
    if is_accepted:
        assert not problems
    else:
        assert "DRBD runs `crm-fence-peer.sh` instead" in problems[0].text


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("disk { disk-flushes no; } handlers {", "`disk-flushes no`"),
        ("disk { no-disk-flushes; } handlers {", "`disk-flushes no`"),
        ("disk { md-flushes no; } handlers {", "`md-flushes no`"),
        ("startup { become-primary-on peer; } handlers {", "`become-primary-on`"),
        ('handlers { pri-lost "echo b > /proc/sysrq-trigger";', "`pri-lost` handler"),
        ('handlers { local-io-error "sync; /sbin/halt -f";', "`local-io-error` handler"),
        ('handlers { pri-lost "/usr/lib/drbd/notify-emergency-reboot.sh";', None),
    ],
)
def test_risky_settings_are_warnings(folder, text, words):
    (folder / "r0.res").write_text(RESOURCE.replace("handlers {", text))
    resource = resources.find("/dev/drbd0")
    assert not list(resources.problems(resource))
    assert [words in problem.text for problem in resources.warnings(resource)] == ([True] if words else [])


@pytest.mark.parametrize("status", [STATUS, ""], ids=["up", "after a boot"])
@pytest.mark.parametrize("draft", [DRAFT, RESOURCE, "resource r1 { disk", "} resorce"], ids=range(4))
def test_an_error_in_another_file_is_only_a_warning(folder, monkeypatch, draft, status):
    monkeypatch.setattr(drbd, "status", lambda: status)
    (folder / "r1.res").write_text(draft)
    resource = resources.find("/dev/drbd0")
    assert not list(resources.problems(resource))
    (warning,) = resources.warnings(resource)
    assert "error unrelated to r0" in warning.text
    options = configuration.drbdadm_options(resource.fallback)
    assert "polity" in drbd.run("drbdadm", *options, "fence-peer", "r0")


def test_the_handlers_use_the_fallback_file_only_while_it_is_needed(folder, calls):
    keeper = MirrorController(resources.find("/dev/drbd0"), "db")
    (folder / "r1.res").write_text(DRAFT)
    keeper.reconfigure(resources.find("/dev/drbd0"))
    path = keeper.resource.fallback.path
    assert ("drbdadm", "new-resource", f"--config-file={path}", "r0") in calls
    (folder.parent / "drbd-resource-r0.conf").symlink_to(path)
    (folder / "r1.res").unlink()
    keeper.reconfigure(resources.find("/dev/drbd0"))
    assert calls[-2:] == [("drbdadm", "new-resource", "r0"), ("drbdadm", "new-minor", "r0")]


@pytest.mark.parametrize("status", [STATUS, ""], ids=["up", "after a boot"])
def test_a_draft_file_does_not_replace_an_invalid_resource(folder, monkeypatch, status):
    monkeypatch.setattr(drbd, "status", lambda: status)
    (folder / "r0.res").write_text(RESOURCE.replace("internal;", "internal"))
    (folder / "r1.res").write_text(RESOURCE.replace("r0", "r1"))
    with pytest.raises(Unfit, match=r"r0\.res"):
        resources.find("/dev/drbd0")


def test_a_resource_with_a_broken_file_can_be_disconnected(folder, calls):
    (folder / "r0.res").write_text("resource r0 {")
    MirrorController(resources.find_running("/dev/drbd0"), "db").disconnect()
    assert calls[-1] == ("drbdsetup", "disconnect", "ipv4:10.0.2.1:7789", "ipv4:10.0.2.2:7789", "--force")
