"""`polity status` on real agents."""

import signal

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import KINDS
from tests.support.commands import answer_of
from tests.support.forked_commands import run_on
from tests.support.releases import BEFORE_STATUS, BEFORE_TAKE_OVER, exported, use

pytestmark = pytest.mark.slow


def states(node, *options):
    done = run_on(node, "status", "--json", *options)
    work = answer_of(done)["work"]
    found = {it["role"]: it["state"] for key in ("services", "jobs", "held") for it in work[key]}
    return done.returncode, found | dict.fromkeys(work["vacant"], "vacant")


@pytest.mark.parametrize("voters", KINDS)
def test_a_service_that_crashed_everywhere_is_distinguished_from_a_finished_job(cluster, voters, tmp_path):
    first, *others = nodes = cluster(3, voters=voters).nodes
    without_cluster = run_on(first, "status")
    assert (without_cluster.returncode, "polity found" in without_cluster.stderr) == (8, True)
    assert run_on(first, "found", "--min-votes", "3", "--wait").returncode == 0
    assert run_on(first, "run", "hello", "--", "true").returncode == 0
    assert run_on(first, "run", "backup", "--slot", "0 3 1 1 *", "--", "true").returncode == 0
    well = {"hello": "vacant", "backup": "done"}
    assert states(first) == (0, well)

    for node in nodes:
        assert run_on(node, "run", "web", "--wait", "--lease", "10", "--", "false").returncode == 1
    for options in ((), ("--state-dir", str(tmp_path))):  # the second finds neither ledger nor agent
        assert states(others[0], *options) == (3, well | {"web": "crashing"})
    with first.popen("status", "--watch") as watching:
        assert watching.stdout.readline() == "Work is not being done: web\n"
        watching.send_signal(signal.SIGINT)
        assert "Traceback" not in watching.communicate(timeout=60)[1]
        assert watching.returncode in (130, -signal.SIGINT)
    assert run_on(first, "forget", "web").returncode == 0
    assert states(first) == (0, well)

    if voters == "agent":
        for node in others:
            node.kill()
        done = run_on(first, "status")
        assert (done.returncode, "there is no quorum" in done.stdout) == (5, True)


@pytest.mark.release
def test_earlier_versions_raise_no_alarm_and_see_no_role_usage_record(cluster, tmp_path):
    new, old = cluster(2, voters="agent").nodes
    assert run_on(new, "found", "--expect", "2", "--min-votes", "2", "--wait").returncode == 0
    assert run_on(new, "run", "web", "--wait", "--lease", "10", "--", "true").returncode == 0
    for commit in BEFORE_STATUS:
        use(old, exported(commit, tmp_path))
        assert old.polity("run", commit, "--wait", "--", "false").returncode == 1
        for words in (["roles"], ["roles", "--cached"], ["doctor"]):
            done = old.polity(*words)
            assert "polity:use" not in done.stdout + done.stderr, (commit, words)
        with old.popen("watch") as watching:
            shown = []
            while "web" not in "".join(shown):  # records would come earlier, by the order of names
                shown.append(watching.stdout.readline())
                assert shown[-1], watching.stderr.read()
            assert "polity:use" not in "".join(shown)
    locks = dict.fromkeys(BEFORE_STATUS, "vacant")
    assert states(new) == (0, locks | {"web": "finished"})

    use(old, tmp_path / BEFORE_TAKE_OVER)
    with old.popen("run", "web", "--wait", "--", "sleep", "600"):
        wait_for(lambda: states(new) == (0, locks | {"web": "running"}), 60, "the old run to count as work")
