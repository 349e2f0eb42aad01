"""A process of the latest release keeps its vote, role and work when an upgrade replaces its files.

Whatever it imports afterwards is today's code, which has to work with the release's modules that are already
loaded. `tests/real/cluster/test_upgrade.py` and `tests/real/hosts/test_upgrade.py` do the same with real
processes.
"""

import json
import re
import shutil
import subprocess
import sys
import tomllib

import pytest

from tests.support import late_imports
from tests.support.late_imports import path_of
from tests.support.releases import BEFORE_CATCH_UP, LATEST, RELEASES, ROOT, exported

pytestmark = pytest.mark.slow

PACKAGE = ROOT / "polity_cli"
PROCESSES = {
    "agent": ("cli.main", "cli.setup.agent", "agent.components", "agent.daemon"),
    "supervisor": ("cli.main", "cli.services.service", "cli.services.supervise"),
    "watchdog": ("units.watchdog_owner",),
    "lock": ("cli.main", "cli.runs.run"),
    "job": ("cli.main", "cli.jobs.job", "cli.jobs.supervise"),
    "guard": ("cli.main", "cli.roles.guard"),
    "watcher": ("cli.main", "cli.roles.watch"),
    "election": ("cli.main", "cli.roles.elect"),
    "program": ("api",),
    "container": ("container.entrypoint",),
}
"""The modules that each kind of process loads as it starts."""

NEVER_NEEDED = {
    ("agent", "agent.detach"): "`--detach` imports it before the agent starts",
    ("agent", "agent.detach_report"): "`--detach` imports it before the agent starts",
    ("agent", "agent.stop"): "only `--stop` imports it",
}
"""The imports and files that a process has the code for, but does not depend on."""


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
    faults = [
        f"{kind}, {module}: {fault}"
        for kind, process in upgraded.items()
        for module, found in process["imports"].items()
        if (kind, module) not in NEVER_NEEDED
        for fault in found
    ]
    assert not faults, "\n".join(faults)


def test_the_files_that_a_process_reads_later_are_still_there(upgraded):
    files = {(kind, file) for kind, process in upgraded.items() for file in process["files"]}
    assert ("supervisor", "units/members/compose_variables.yaml") in files
    assert not [it for it in files - NEVER_NEEDED.keys() if not (PACKAGE / it[1]).is_file()]


def test_each_exception_is_real(upgraded):
    for kind, name in NEVER_NEEDED:
        assert name in (*upgraded[kind]["imports"], *upgraded[kind]["files"])


def test_the_services_jobs_and_programs_of_an_older_release_keep_running(tmp_path):
    """Users who skip a release restart only their agents right away."""
    older = exported(BEFORE_CATCH_UP, tmp_path) / "polity_cli"
    processes = {kind: PROCESSES[kind] for kind in ("supervisor", "watchdog", "job", "program")}
    for kind, process in upgrade(older, PACKAGE, tmp_path, processes).items():
        assert not any(process["imports"].values()), kind


def test_the_release_computes_no_other_imports(release):
    """The package's lazy names are checked above, and the two groups load a command before it starts."""
    pattern = re.compile(r"import_module\(|__import__\(|runpy")
    found = {str(it.relative_to(release)) for it in release.rglob("*.py") if pattern.search(it.read_text())}
    assert found == {"__init__.py", "cli/group.py", "cli/services/service.py"}


def released_lines(pattern, commits, path):
    command = ["git", "grep", "-E", pattern, *commits, "--", path]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    return [line.split(":", 2)[1:] for line in output.splitlines()]


def started_module(file, line):
    """Return the module that a line of a release passes to `python -m`."""
    argument = re.search(r'"-m", ([^],)]+)', line)[1]
    if argument == "__name__":
        return file.removesuffix(".py").replace("/", ".")
    if argument.endswith(".__name__"):  # a module that the file has imported from `units/`
        return f"polity_cli.units.{argument.removesuffix('.__name__')}"
    return argument.strip('"')


@pytest.mark.usefixtures("release")
def test_the_modules_that_any_release_starts_or_writes_into_a_unit_still_run():
    modules = {started_module(*it) for it in released_lines('"-m", ', RELEASES, "polity_cli/*.py")}
    assert {"polity_cli.units.watchdog_owner", "polity_cli.failover.hook_process"} < modules
    for module in modules - {"polity_cli"}:
        assert '__name__ == "__main__"' in path_of(PACKAGE, module).read_text(), module
    assert (PACKAGE / "__main__.py").is_file()


@pytest.mark.usefixtures("release")
def test_the_scripts_that_any_release_has_installed_still_find_their_function():
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    for _, line in released_lines(r'^polity\S* = "polity_cli', RELEASES, "pyproject.toml"):
        ((name, function),) = tomllib.loads(line).items()
        assert scripts[name] == function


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
