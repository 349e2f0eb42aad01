"""Removing a job or its service is refused while the job's command runs, and only then."""

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.machine import Site, obstacle
from tests.real.hosts.services import SLEEPS, UNITS, answer
from tests.real.hosts.users_serf import HOME, SERF_ENV, add_user, as_ops, start_serf
from tests.support.needs import demand

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def host():
    demand(obstacle())
    with Site(1) as site:
        set_up(site, "--expect=1")
        yield site["db1"]


def start_as_its_timer_would(host, name):
    """The job skips a time that was due before it was added, so it becomes an old job first."""
    host.do(
        f"sed -i 's/--since=[0-9]*/--since=1/' {UNITS}/polity-job@{name}.service; systemctl daemon-reload"
    )
    host.do(f"systemctl start polity-job@{name}")


def wait_for_file(host, path):
    wait_for(lambda: host.run(f"test -e {path}").returncode == 0, 60, path, seen=host.log)


def refusal(host, words):
    found = answer(host, words)
    assert found.get("exit_code") == 3, found
    return found


def test_a_job_is_not_removed_until_its_command_has_ended(host):
    script = "touch /run/begun; until test -e /run/go; do sleep 0.2; done; touch /run/finished"
    host.do(f"polity job add backup --at @yearly --lease 10m --shell '{script}'")
    start_as_its_timer_would(host, "backup")
    wait_for_file(host, "/run/begun")

    host.do("systemctl stop polity")  # the only voter
    for words in ("job remove backup", "job remove backup --dry-run"):
        assert "the job backup is running on this node" in refusal(host, words)["error"]
    host.do("systemctl start polity; systemctl is-active polity-job@backup.timer; touch /run/go")
    wait_for_file(host, "/run/finished")
    wait_for(lambda: host.run("polity job remove backup").returncode == 0, 60, "the removal")


def test_a_job_that_waits_for_a_retry_is_removed(host):
    host.do("polity job add flaky --at @yearly --retries 1 --retry-delay 1h false")
    start_as_its_timer_would(host, "flaky")
    wait_for(lambda: "status 1" in host.run("polity slots flaky").stdout, 60, "a failure", seen=host.log)
    assert host.property("polity-job@flaky", "ActiveState") == "active"
    assert answer(host, "job remove flaky")["outcome"] == "removed"
    assert host.property("polity-job@flaky", "MainPID") == "0"


def test_a_job_that_is_in_its_only_if_is_removed(host):
    table = "[roles.picky]\nonly_if = 'touch /run/checking; sleep 998; true'\nonly_if_timeout = 300\n"
    host.install("/run/picky.toml", table)
    host.do("cat /run/picky.toml >>/etc/polity/polity.toml; polity job add picky --at @yearly true")
    start_as_its_timer_would(host, "picky")
    wait_for_file(host, "/run/checking")
    assert answer(host, "job remove picky")["outcome"] == "removed"


def test_a_service_is_not_removed_under_its_job_and_the_hint_stops_that_job(host):
    host.install(f"{UNITS}/db.service", SLEEPS)
    host.do("polity service add db --timeout 60", timeout_s=90)
    host.do("install -d -o nobody /run/n; polity job add idle --at @yearly --with db true")
    host.do(
        "polity job add dump --at @yearly --with db --user nobody --shell 'touch /run/n/dumps; sleep 999'"
    )
    host.do("systemd-run polity job run dump")
    wait_for_file(host, "/run/n/dumps")

    assert "`polity job remove --interrupt dump`" in refusal(host, "job remove dump")["hint"]
    hint = refusal(host, "service remove db")["hint"]
    assert "polity-job@dump.timer" not in hint, "removing the service keeps the job"
    for option in ("", "--force", "--keep-running"):
        found = refusal(host, f"service remove db {option}")
        assert ("the job dump is running with db" in found["error"], found["hint"]) == (True, hint)
    assert answer(host, "job remove idle")["outcome"] == "removed"
    host.do("systemctl is-active db; pgrep -fx 'sleep 999'")

    host.do(hint.split("`")[1])
    assert answer(host, "service remove db")["outcome"] == "removed"
    assert answer(host, "job remove dump")["outcome"] == "removed"


def test_a_job_in_a_crontab_is_not_removed_either_and_the_hint_stops_it(site_of):
    (host,) = site_of(1).hosts
    add_user(host)
    start_serf(host)
    host.do("systemctl start cron")
    host.do(as_ops(f"{SERF_ENV} polity agent --install; polity found --expect 1 --wait"))
    host.do(
        as_ops("polity job add slow --at @yearly --kill-grace 2 --shell 'trap \"\" TERM; >begun; sleep 999'")
    )
    host.do(as_ops("setsid -f polity job run slow >/dev/null 2>&1"))
    wait_for_file(host, f"{HOME}/begun")

    refused = host.run(as_ops("polity job remove slow"))
    assert (refused.returncode, "slow" in host.do("crontab -u ops -l")) == (3, True), refused
    host.do(as_ops(refused.stderr.split("`")[1]))
    assert "slow" not in host.do("crontab -u ops -l")
    assert host.run("pgrep -u ops -fx 'sleep 999'").returncode == 1

    # Nothing stops a runner that waits for a retry, so it has to notice the removal itself.
    host.do(
        as_ops("polity job add flaky --at @yearly --retries 1 --retry-delay 30 --shell 'echo >>ran; false'")
    )
    host.do(f"sed -i 's/--since=[0-9]*/--since=1/' {HOME}/.local/state/polity/jobs/*/flaky/job.json")
    host.do(as_ops("setsid -f sh -c 'polity job from-cron flaky; touch exited' >mail 2>&1"))
    wait_for_file(host, f"{HOME}/ran")
    wait_for(lambda: host.run(as_ops("polity job remove flaky")).returncode == 0, 60, "the removal")
    host.do(as_ops("polity job add flaky --at @yearly true"))
    wait_for_file(host, f"{HOME}/exited")
    assert host.do(f"wc -l <{HOME}/ran").strip() == "1"
    assert "flaky was removed from this node" in host.do(f"cat {HOME}/mail")
