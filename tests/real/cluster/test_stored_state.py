"""The current version continues from the state that a released version has stored."""

import os
import signal
from contextlib import closing

import pytest

from polity_cli.core.client.local import tenure_in
from polity_cli.core.consensus.tenure import MANUAL
from polity_cli.core.consensus.uses import Kind, RoleUse, is_in_force
from polity_cli.core.election.leases import lease_name
from polity_cli.core.voter.ledger import Ledger
from polity_cli.system.clock import boottime_s
from tests.real.cluster.commands import NO, OK, ledger_files, ledger_of, start
from tests.real.cluster.heartbeats import wait_for_heartbeats
from tests.real.cluster.maintenance import line_of, told
from tests.real.cluster.runs import clock, pid_in, running
from tests.support.forked_commands import run_on
from tests.support.releases import (
    LATEST,
    RELEASES,
    V0_13_0,
    exported,
    install,
)

pytestmark = pytest.mark.slow
WITH_USES = [*(pytest.param(release, marks=pytest.mark.release) for release in RELEASES[5:-1]), LATEST]
"""The first five snapshots record no uses of roles, and send no heartbeats."""
SINCE_0_13 = RELEASES[RELEASES.index(V0_13_0) :]
"""These releases have --service and election leases, and mark the locks that must not fail over."""
PIDFD_OPEN = "import ctypes, os; os.pidfd_open = lambda pid, *_: ctypes.CDLL(None).syscall(434, pid, 0)"
"""The first snapshot needs this function, which some builds of Python lack."""


def do(node, *words, code=OK):
    done = run_on(node, *words)
    assert done.returncode == code, done
    return done.stdout


@pytest.fixture
def node(cluster):
    return cluster(1, voters="agent")["n1"]


@pytest.fixture
def upgrade(node, release, tmp_path):
    """Lets the release found a polity in a ledger of its own making. Call the result to upgrade the node."""
    current = node.settings
    node.kill_voter()
    for path in ledger_files(node):
        path.unlink()
    source = exported(release, tmp_path)
    if not hasattr(os, "pidfd_open"):
        (source / "sitecustomize.py").write_text(PIDFD_OPEN)
    install(node, source)
    do(node, "found", "--expect", "1", "--min-votes", "1", "--wait")

    def start_current_version():
        node.kill_voter()
        node.settings = current
        start(node)

    return start_current_version


@pytest.mark.parametrize("release", RELEASES)
def test_holders_terms_reasons_and_slots_are_kept(node, upgrade):
    do(node, "elect", "kept", "--reason", "before the upgrade")
    do(node, "run", "job", "--slot-id", "7", "--", "true")
    upgrade()
    (entry,) = told(node, "log", "kept")[1]["tenures"]
    assert (entry["holder"], entry["term"], entry["reason"]) == ("n1", 1, "before the upgrade")
    assert do(node, "run", "job", "--slot-id", "7", "--", "echo", "again", code=NO) == ""
    assert do(node, "run", "job", "--slot-id", "8", "--", "printenv", "POLITY_TERM") == "3\n"


@pytest.mark.parametrize("release", WITH_USES)
def test_role_usage_retries_drains_and_pauses_are_kept(node, upgrade, release):
    job = ("run", "backup", "--slot", line_of(10))
    do(node, *job, "--retries", "1", "--retry-delay", "0", "--", "false", code=1)
    do(node, "run", "web", "--service" if release in SINCE_0_13 else "--wait", "--lease", "20", "--", "true")
    do(node, "pause", "web", "--reason", "migration")
    do(
        node, "drain", "--force", "--reason", "new kernel", code=NO
    )  # drained, but the only voter must stay up
    upgrade()
    work = told(node, "status")[1]["work"]
    assert [(it["role"], it["state"]) for it in work["services"]] == [("web", "paused")]
    assert [(it["role"], it["state"]) for it in work["jobs"]] == [("backup", "failed")]
    assert [(it["name"], it["reason"]) for it in work["paused"]] == [("web", "migration")]
    assert [(it["name"], it["reason"]) for it in work["drained"]] == [("n1", "new kernel")]

    assert run_on(node, "run", "other", "--", "echo", "ran").stdout == ""
    do(node, "undrain")
    do(node, "run", "web", "--", "true", code=NO)
    do(node, "resume", "web")
    do(node, "run", "web", "--", "true")
    assert do(node, *job, "--rerun", "--", "printenv", "POLITY_ATTEMPT") == "3\n"


@pytest.mark.parametrize("release", WITH_USES)
def test_a_lease_renewed_only_by_heartbeats_is_kept(node, upgrade, tmp_path):
    """The agent's memory is lost, and the lease's own row has expired. The agent's note must cover it."""
    with running(node, "web", "--lease", "6", "--", *clock(tmp_path / "pid")) as run:
        pid_in(tmp_path / "pid")
        wait_for_heartbeats([node], "web")
        run.send_signal(signal.SIGSTOP)
        killed_s = boottime_s()
        node.kill_voter()
        with closing(Ledger.open(str(ledger_of(node)), node.name)) as ledger:
            holder, term, left_s, _ = ledger.lease("web")
        ends_s = boottime_s() + left_s
        upgrade()
    assert (holder, term) == ("n1", 1)
    assert ends_s >= killed_s + 6
    do(node, "run", "web", "--wait", "--", "true")


@pytest.mark.parametrize("release", SINCE_0_13)
def test_the_lease_of_an_election_is_kept(node, upgrade):
    do(node, "elect", "poller", "--lease", "600")
    upgrade()
    with closing(Ledger.open(str(ledger_of(node)), node.name)) as ledger:
        holder, term, left_s, _ = ledger.lease(lease_name("poller"))
        assert is_in_force(tenure_in(ledger, RoleUse(Kind.ELECTION, lease_s=600).name("poller")))
    assert (holder, term) == ("n1", 1)
    assert left_s > 300
    assert told(node, "elect", "poller", "--lease", "600")[1]["term"] == 1


@pytest.mark.parametrize("release", SINCE_0_13)
def test_a_lock_that_must_not_fail_over_keeps_its_mark(node, upgrade, tmp_path):
    with running(node, "migrate", "--no-take-over", "--", *clock(tmp_path / "pid")):
        pid_in(tmp_path / "pid")
        upgrade()
        with closing(Ledger.open(str(ledger_of(node)), node.name)) as ledger:
            held = tenure_in(ledger, "migrate")
    assert (held.holder, held.term, held.claim.startswith(MANUAL)) == ("n1", 1, True)
