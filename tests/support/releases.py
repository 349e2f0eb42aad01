"""The source of released versions, from git."""

import compileall
import fcntl
import re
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
)
LATEST = RELEASES[-1]
"""CI mixes this release with the current version. Clusters with older releases have the mark `release`."""
BEFORE_TIERS = "30309e31"
"""The last release that has all packages at the top level."""
BEFORE_KNOWN_LOCKS = "6235a321"
"""A release that reports no known locks, writes no Serf file, and reloads its agent only through systemd."""
BEFORE_CATCH_UP = "aa49b4dc"
"""A release that has no `job add --catch-up`, and does not report suspended commands."""
BEFORE_STOP = "02d51dd0"
"""A release that has `agent --detach`, but not `agent --stop`."""
BEFORE_DETACH = "0e60ab10"
"""A release whose agents take the node's lock, but have no presence socket."""
BEFORE_PROBATIONS = "0e60ab10"
"""A release that replaces only voters that Serf shows as gone."""
BEFORE_ZONES = "10fad8ea"
"""A release that chooses voters by name, adds a second voter next to a single one, and has no group rescue
or log copies."""
BEFORE_SPARES = "ae33b1be"
"""A release whose voters are all permanent, and whose agents send Serf events and take no lock."""
BEFORE_ROLLBACKS = "6dbe0d46"
"""A release whose supervisors do not roll back a failed change."""
BEFORE_RECORDS = "a17877d2"
"""A release whose supervisors serve no record, and let a pinned service start without its mount."""
BEFORE_PINS = "3245c83"
"""A release whose supervisors have work locks, but cannot replace themselves and know no pins."""
BEFORE_WORK_LOCKS = "a8c065f"
"""A release whose supervisors take no work lock, and whose agents give no report."""
BEFORE_STATUS = RELEASES[:4]
"""The releases without records of uses, and without beats."""
BEFORE_TAKE_OVER = "290e780"
"""A release whose runs neither mark their tenures nor queue."""
WITH_HORIZONS = "290e780"
"""A release whose changes of the voter list delete forgotten roles, and raise the horizon."""
BEFORE_HEARTBEATS = "eca6b01"
"""A release whose runs take over by `--lease`, and renew only by commits."""


_RENAMED = {
    "electorate": "voter_list",
    "Electorate": "VoterList",
    "ELECTORATE": "VOTER_LIST",
    "FOUNDED": "BOOTSTRAPPED",
    "UNFOUNDED": "NOT_BOOTSTRAPPED",
    "run.job": "run.spec",
    "units.members": "units.resources",
}
"""Today's spelling of the names in the parts of a release that tests run next to today's modules."""


def respelled(source):
    """Return a release's source with today's names."""
    return re.sub(rf"\b({'|'.join(map(re.escape, _RENAMED))})\b", lambda old: _RENAMED[old[0]], source)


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
    (source := folder / commit).mkdir()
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
