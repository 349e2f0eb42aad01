"""Selects the tests that depend on the changes since a commit, for `scripts/deeper`."""

import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from tests.support.imports import imports_of

ROOT = Path(__file__).parents[2]

_JOBS = (
    "real/cluster/test_cron.py real/hosts/test_*job*.py real/hosts/test_catch_up.py "
    "real/cluster/test_job_history.py real/hosts/test_apply.py real/hosts/test_like_cron.py "
    "real/hosts/test_agent_install.py real/hosts/test_export.py real/hosts/test_stored_units.py "
    "real/cluster/test_stored_*.py cli compatibility"
)
_MAINTENANCE = (
    "proofs/simulation/runs proofs/model/drains real/cluster/test_drain*.py real/cluster/test_leave.py "
    "real/cluster/test_pause.py real/cluster/test_running_locks.py real/cluster/test_transfer.py "
    "real/hosts/test_floating_address.py real/hosts/test_service*.py real/samples"
)
_MONITORING = (
    "monitoring cli proofs/simulation/runs/test_green.py proofs/simulation/runs/test_status.py "
    "real/*/test_notify.py real/*/test_http*.py real/cluster/test_load_balancers.py "
    "real/cluster/test_page.py real/cluster/test_prometheus.py real/cluster/test_reports.py "
    "real/cluster/test_role_states.py real/cluster/test_status.py real/hosts/test_hints.py"
)
_SERVICES = "cli proofs/simulation/runs proofs/mirror proofs/planted_bugs proofs/simulator real/hosts"
_SETUP = "cli real/hosts real/samples real/cluster/test_detach.py"
_LIBRARY = "library testing compatibility project/docs real/cluster real/netns/test_blocks.py"

TESTS_OF = {
    "polity_cli/agent/install": _SETUP,
    "polity_cli/api.py": _LIBRARY,
    "polity_cli/cli/jobs": f"jobs {_JOBS}",
    "polity_cli/cli/maintenance": f"cli services/maintenance {_MAINTENANCE}",
    "polity_cli/cli/monitoring": f"doctor {_MONITORING}",
    "polity_cli/cli/services": f"services {_SERVICES}",
    "polity_cli/cli/setup": f"setup {_SETUP}",
    "polity_cli/container": "real/samples",
    "polity_cli/doctor": f"{_SETUP} real/cluster/test_handlers.py real/netns/test_direct.py",
    "polity_cli/jobs": _JOBS,
    "polity_cli/library": _LIBRARY,
    "polity_cli/monitoring/http": _MONITORING,
    "polity_cli/monitoring/notify": _MONITORING,
    "polity_cli/monitoring/status": _MONITORING,
    "polity_cli/roles/guard": "cli/test_guard.py project/docs",
    "polity_cli/roles/watch": "cli/test_watch.py real/cluster/test_watch.py real/cluster/test_disk_full.py",
    "polity_cli/services/maintenance": f"cli {_MAINTENANCE}",
    "polity_cli/services/shutdown": "proofs/simulation/runs/test_shutdowns.py real/hosts/test_shutdown.py",
    "polity_cli/services/units": _SERVICES,
    "polity_cli/setup": _SETUP,
    "polity_cli/testing": "project/docs",
    "polity_cli/version.py": "project",
    "docs/samples": "project real/hosts real/samples",
    "scripts": "project bench real/hosts/test_package.py",
    ".ci": "project",
    ".github": "project",
}
"""The tests of each package besides its own folder, as patterns below `tests`. All tests depend on any other
package."""


def tests_of(changed: Iterable[str]) -> list[str]:
    """Return the test files and folders that depend on these files, relative to the checkout."""
    found = {test for path in changed for test in _tests_of(Path(path))}
    return sorted(str(it.relative_to(ROOT)) for it in found if it.exists() and found.isdisjoint(it.parents))


def _tests_of(path: Path) -> Iterable[Path]:
    for package, patterns in TESTS_OF.items():
        if path.is_relative_to(package):
            own = [package.removeprefix("polity_cli/")] if package.startswith("polity_cli/") else []
            return [test for pattern in own + patterns.split() for test in ROOT.glob(f"tests/{pattern}")]
    if path.suffix == ".md":
        # Tests run the examples of a page, which they name with or without its suffix.
        name = str(path.relative_to("docs").with_suffix("")) if path.is_relative_to("docs") else path.name
        readers = [module for module in _modules() if name in module.read_text()]
        return [ROOT / "tests/project", *_tests_using(readers)]
    if path.is_relative_to("tests"):
        if path.suffix == ".py" and path.name != "__init__.py":
            return _tests_using([ROOT / path])
        # A data file or a package belongs to the nearest folder that has tests.
        return [next(folder for folder in (ROOT / path).parents if any(folder.rglob("test_*.py")))]
    return [ROOT / "tests"]


def _tests_using(modules: Iterable[Path]) -> set[Path]:
    """Return the tests that are these modules, or that import them directly or indirectly."""
    users = set(modules)
    while more := {module for module, used in _modules().items() if not users.isdisjoint(used)} - users:
        users |= more
    tests = {it for it in users if it.match("test_*.py") or it.match("*_trials.py")}
    return tests | {it.parent for it in users if it.name == "conftest.py"}


@cache
def _modules() -> dict[Path, set[Path]]:
    """Return each module of the tests, with the files that it imports."""
    return {
        module: {ROOT / f"{name.replace('.', '/')}.py" for name in imports_of(module)}
        for module in ROOT.glob("tests/**/*.py")
    }


def changed_since(commit: str) -> list[str]:
    """Return the files that differ from a commit, including new ones and both names of a renamed one."""
    commands = (
        ["git", "diff", "-z", "--name-only", "--no-renames", commit, "--"],
        ["git", "ls-files", "-z", "--others", "--exclude-standard"],
    )
    names = "".join(subprocess.check_output(command, cwd=ROOT, text=True) for command in commands)
    return names.split("\0")[:-1]


if __name__ == "__main__":
    for selected in tests_of(changed_since(sys.argv[1])):
        print(selected)
