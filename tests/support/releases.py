"""The source of released versions, from git."""

import compileall
import fcntl
import shutil
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path

from polity_cli.devcluster import wait_for
from tests.support.needs import demand

ROOT = Path(__file__).parents[2]
_COMPILED = ROOT / "build" / "releases"
"""Each release is compiled only once, which takes seconds."""
RELEASES = (
    "691cdb0",
    "290e780",
    "eca6b01",
    "4a22099b",
    "6632b7d2",
    "a8c065f",
    "3245c83",
    "a17877d2",
    "6dbe0d46",
    "ae33b1be",
    "10fad8ea",
    "0e60ab10",
    "02d51dd0",
    "aa49b4dc",
    "6235a321",
    "30309e31",
    "2fec0b78",
    "f251d994",
    "cd6f5d6d",
    "411f2f30",
)
LATEST = RELEASES[-1]
"""The only release that runs next to the current version. The others only provide stored data."""
V0_1_0 = "3245c83"
V0_3_0 = "6dbe0d46"
V0_11_0 = "2fec0b78"
V0_13_0 = "cd6f5d6d"
V0_14_0 = "411f2f30"
WITH_HORIZONS = "290e780"
"""A snapshot before 0.1.0, whose changes of the voter list delete forgotten roles and raise the horizon."""


def export(commit, folder):
    """Write the package of a commit into `folder`, for PYTHONPATH. False if the checkout lacks the commit."""
    found = subprocess.run(["git", "rev-parse", "--verify", commit], cwd=ROOT, capture_output=True, text=True)
    if found.returncode:
        return False
    commit = found.stdout.strip()
    _COMPILED.mkdir(parents=True, exist_ok=True)
    with (_COMPILED / f"{commit}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (_COMPILED / commit).exists():
            _compile(commit)
    subprocess.run(["cp", "-a", _COMPILED / commit / "polity_cli", folder], check=True)
    # Tests run today's script `polity` with this package, and releases up to 0.13.0 lack its entry point.
    entry_point = Path(folder, "polity_cli/cli/start.py")
    if entry_point.parent.is_dir() and not entry_point.exists():
        entry_point.write_text("from polity_cli.cli.main import main\n")
    return True


def _compile(commit):
    archive = subprocess.run(
        ["git", "archive", commit, "polity_cli"], cwd=ROOT, capture_output=True, check=True
    )
    folder = Path(tempfile.mkdtemp(dir=_COMPILED))
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    assert compileall.compile_dir(folder, quiet=1)
    folder.rename(_COMPILED / commit)


def exported(commit, folder):
    """Like `export`, into a new folder below `folder`, which it returns."""
    source = Path(tempfile.mkdtemp(prefix=f"{commit}-", dir=folder))
    source.chmod(0o755)
    demand(None if export(commit, source) else f"there is no commit {commit} in this checkout")
    return source


def replace_package(folder):
    """Replace the package in `folder` with today's, as an upgrade does."""
    shutil.rmtree(folder / "polity_cli")
    shutil.copytree(ROOT / "polity_cli", folder / "polity_cli")


def use(node, source):
    """Let the node's later processes use the package in the folder `source`."""
    # Without PYTHONSAFEPATH, `python -m` would prefer the package in the current folder.
    env = {**node.settings.env, "PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"}
    node.settings = replace(node.settings, env=env)


def replace_agent(node, source):
    """Kill the node's agent and start that of `source`. Later processes have the node's own version."""
    settings = node.settings
    use(node, source)
    node.kill_voter()
    node.start_voter()
    node.settings = settings


def install(node, source):
    """Let the node's agent and all its later commands use the package in the folder `source`."""
    use(node, source)
    node.kill_voter()
    node.voter_log.write_text("")
    node.start_voter()
    wait_for(lambda: "voting as" in node.voter_log.read_text(), 30, f"{node.name} to vote")
