"""A process of a recent release keeps its role and work when the built wheel replaces its files.

Whatever it imports afterwards comes from the wheel, and has to work with the release's modules that are
already loaded. `tests/real/cluster/test_upgrade.py` and `tests/real/hosts/test_upgrade.py` do the same with
real processes, and show that an agent keeps voting. Its other features, and short commands, may fail.
"""

import json
import re
import shutil
import subprocess
import sys
import tomllib

import pytest

from tests.support import late_imports
from tests.support.releases import BEFORE_CATCH_UP, BEFORE_KNOWN_LOCKS, LATEST, RELEASES, ROOT, exported

pytestmark = pytest.mark.slow

PROCESSES = {
    "supervisor": ("cli.main", "cli.services.service", "cli.services.supervise"),
    "watchdog": ("units.watchdog_owner",),
    "lock": ("cli.main", "cli.runs.run"),
    "job": ("cli.main", "cli.jobs.job", "cli.jobs.supervise"),
    "guard": ("cli.main", "cli.roles.guard"),
    "watcher": ("cli.main", "cli.roles.watch"),
    "program": ("api",),
    "container": ("container.entrypoint",),
}
"""The modules that each kind of process loads as it starts."""

NEVER_NEEDED = {
    ("guard", "config.only_if"): "a guard of 0.8.0 has the code for an election, but runs none",
    ("guard", "membership.auto_bootstrap"): "as above",
}
"""The imports that a process has the code for, but does not depend on."""
HARMLESS_COPIES = {
    ("guard", "cli.common.new_node"): "it adds a hint to the last error, and `errors.py` has not moved",
}
"""The imports that must work, but may load a second copy of the core."""
SUPPORTED = (LATEST, BEFORE_KNOWN_LOCKS, BEFORE_CATCH_UP)
"""Users who skip a release or two restart only their agents right away."""


@pytest.fixture(scope="module")
def releases(tmp_path_factory):
    folder = tmp_path_factory.mktemp("releases")
    return {commit: exported(commit, folder) / "polity_cli" for commit in SUPPORTED}


@pytest.fixture(scope="module")
def upgrades(releases, wheel, tmp_path_factory):
    return {
        commit: upgrade(release, wheel / "polity_cli", tmp_path_factory.mktemp("site"), PROCESSES)
        for commit, release in releases.items()
    }


def upgrade(release, current, site, processes):
    command = [sys.executable, "-P", late_imports.__file__, release, current, site, json.dumps(processes)]
    # The empty environment lets Python keep its compiled files, which every fork would otherwise make again.
    done = subprocess.run(command, env={}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize("commit", SUPPORTED)
def test_every_late_import_works(upgrades, commit):
    faults = [
        f"{kind}, {module}: {fault}"
        for kind, process in upgrades[commit].items()
        for module, found in process["imports"].items()
        if (kind, module) not in NEVER_NEEDED
        for fault in found
        if (kind, module) not in HARMLESS_COPIES or "a second copy" not in fault
    ]
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("commit", SUPPORTED)
def test_the_files_that_a_process_reads_later_are_still_there(upgrades, wheel, commit):
    files = {file for process in upgrades[commit].values() for file in process["files"]}
    assert "units/members/compose_variables.yaml" in files
    assert not [file for file in files if not (wheel / "polity_cli" / file).is_file()]


def test_each_exception_is_real(upgrades):
    for kind, name in NEVER_NEEDED | HARMLESS_COPIES:
        assert any(upgraded[kind]["imports"].get(name) for upgraded in upgrades.values())


IDLE_PROGRAM = """
import os, polity_cli
os.remove("polity_cli")
os.symlink(input(), "polity_cli")
for name in polity_cli.__all__:
    getattr(polity_cli, name)
"""


@pytest.mark.parametrize("commit", SUPPORTED)
def test_a_program_that_has_only_imported_the_package_finds_all_its_names(releases, wheel, commit, tmp_path):
    (tmp_path / "polity_cli").symlink_to(releases[commit])
    command = [sys.executable, "-c", IDLE_PROGRAM]
    subprocess.run(command, cwd=tmp_path, env={}, input=f"{wheel}/polity_cli", text=True, check=True)


def test_an_alias_in_place_of_an_old_file_is_found(releases, wheel, tmp_path):
    """The old election would compare its own `Verdict.LOST` with the new one, and skip the take-over."""
    package = shutil.copytree(wheel / "polity_cli", tmp_path / "new")
    (package / "election").mkdir()
    (package / "election/take_over.py").write_text("from polity_cli.core.election.take_over import *\n")
    election = upgrade(releases[LATEST], package, tmp_path, {"election": ("cli.roles.elect",)})["election"]
    assert any("second copy of `Verdict`" in fault for fault in election["imports"]["election.take_over"])


def test_the_release_computes_no_other_imports(releases):
    """The package's lazy names are checked above, and the two groups load a command before it starts."""
    release = releases[LATEST]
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


MAIN_CODE = """
import sys
from importlib.util import find_spec
for name in sys.argv[1:]:
    assert "__main__" in find_spec(name).loader.get_code(name).co_consts, name
"""


@pytest.mark.usefixtures("releases")
def test_the_modules_that_any_release_starts_or_writes_into_a_unit_still_run(wheel):
    modules = {started_module(*it) for it in released_lines('"-m", ', RELEASES, "polity_cli/*.py")}
    assert {"polity_cli.units.watchdog_owner", "polity_cli.failover.hook_process"} < modules
    subprocess.run([sys.executable, "-c", MAIN_CODE, *modules - {"polity_cli"}], cwd=wheel, check=True)
    assert (wheel / "polity_cli/__main__.py").is_file()


@pytest.mark.usefixtures("releases")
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
