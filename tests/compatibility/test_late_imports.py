"""A process of the latest release keeps its role and work when today's files replace its own.

That release has no `preload`. Whatever it imports after the upgrade is today's code, and has to work with the
release's modules that are already loaded. `tests/real/cluster/test_upgrade.py` and
`tests/real/hosts/test_upgrade.py` do the same with real processes.
"""

import json
import shutil
import subprocess
import sys

import pytest

from tests.support import late_imports
from tests.support.imports import PACKAGE
from tests.support.releases import LATEST, exported

pytestmark = pytest.mark.slow

PROCESSES = {
    "supervisor": ("cli.main", "cli.services.service", "cli.services.supervise"),
    "watchdog": ("services.units.watchdog_owner",),
    "lock": ("cli.main", "cli.runs.run"),
    "job": ("cli.main", "cli.jobs.job", "cli.jobs.supervise"),
    "watcher": ("cli.main", "cli.roles.watch"),
    "program": ("api",),
    "container": ("container.entrypoint",),
}
"""The modules that each kind of process starts with. A guard imports nothing once its command runs."""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return exported(LATEST, tmp_path_factory.mktemp("release")) / "polity_cli"


@pytest.fixture(scope="module")
def upgraded(release, tmp_path_factory):
    return upgrade(release, PACKAGE, tmp_path_factory.mktemp("site"), PROCESSES)


def upgrade(release, current, site, processes):
    command = [sys.executable, "-P", late_imports.__file__, release, current, site, json.dumps(processes)]
    # The empty environment lets Python keep its compiled files, which every fork would otherwise make again.
    done = subprocess.run(command, env={}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_every_late_import_works(upgraded):
    assert "core.transport.exchange.visit" in upgraded["lock"]["imports"]
    faults = [
        f"{kind}, {module}: {fault}"
        for kind, process in upgraded.items()
        for module, found in process["imports"].items()
        for fault in found
    ]
    assert not faults, "\n".join(faults)


def test_the_files_that_a_process_reads_later_are_still_there(upgraded):
    files = {file for process in upgraded.values() for file in process["files"]}
    assert "services/units/resources/compose_variables.yaml" in files
    assert not [file for file in files if not (PACKAGE / file).is_file()]


@pytest.mark.parametrize("module", ["__main__", "roles/failover/hook_process", "services/jobs/umask"])
def test_a_module_that_a_process_starts_with_python_m_is_still_there(module):
    assert (PACKAGE / f"{module}.py").is_file()


IDLE_PROGRAM = """
import os, polity_cli
os.remove("polity_cli")
os.symlink(input(), "polity_cli")
for name in polity_cli.__all__:
    getattr(polity_cli, name)
"""


def test_a_program_that_has_only_imported_the_package_finds_all_its_names(release, tmp_path):
    (tmp_path / "polity_cli").symlink_to(release)
    command = [sys.executable, "-c", IDLE_PROGRAM]
    subprocess.run(command, cwd=tmp_path, env={}, input=str(PACKAGE), text=True, check=True)


BUGS = {
    "a new name from a loaded module": (
        "\nfrom polity_cli.errors import NEW\n",
        "cannot import name 'NEW'",
    ),
    "a new attribute of a loaded module": (
        "\nfrom polity_cli import errors\ndef visit(peers, message, timeout_s): return errors.NEW\n",
        "uses `NEW`, which the loaded polity_cli.errors lacks",
    ),
    "a new method of an old object": (
        "\ndef visit(peers, message, timeout_s): return peers.message()\n",
        "uses `.message`, which the loaded polity_cli.errors lacks",
    ),
    "a late import of the new module": (
        "\ndef other():\n    from polity_cli.errors import NEW\n",
        "imports NEW",
    ),
    "a renamed function": ("\ndel visit\n", "has no attribute 'visit'"),
    "a new parameter": (
        "\ndef visit(peers, message, timeout_s, more): pass\n",
        "missing a required argument",
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(bug, tmp_path):
    """The package here is a miniature, with the same text in both versions except for the bug."""
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    (old / "__init__.py").touch()
    (old / "errors.py").touch()
    (old / "visit.py").write_text("def visit(peers, message, timeout_s): pass\n")
    (old / "lock.py").write_text(
        "import polity_cli.errors\ndef ask():\n    from polity_cli.visit import visit\n    visit(1, 2, 3)\n"
    )
    shutil.copytree(old, new)
    addition, expected = BUGS[bug]
    (new / "errors.py").write_text("NEW = 1\nclass Peers:\n    def message(self): pass\n")
    (new / "visit.py").write_text((old / "visit.py").read_text() + addition)
    (fault,) = upgrade(old, new, tmp_path, {"lock": ["lock"]})["lock"]["imports"]["visit"]
    assert expected in fault
