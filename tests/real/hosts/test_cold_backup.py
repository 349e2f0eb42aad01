"""Runs the manual's cold backup script on one host with systemd, and interrupts it."""

import re

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import SLEEPS, UNITS, answer, pid
from tests.support.pages import blocks

pytestmark = [pytest.mark.slow, pytest.mark.release, pytest.mark.timeout(300)]


@pytest.fixture
def site(site_of):
    made = site_of(1)
    set_up(made, "--expect=1")
    host = made["db1"]
    host.install(f"{UNITS}/db.service", SLEEPS)
    host.install(f"{UNITS}/reader.service", f"[Unit]\nWants=db.service\nAfter=db.service\n{SLEEPS}")
    host.install(f"{UNITS}/var-data.mount", "[Mount]\nWhat=tmpfs\nWhere=/var/data\nType=tmpfs\n")
    host.do("polity service add var-data.mount db --fence manual --timeout 60", timeout_s=90)
    return made


def add_backup(host, copy, options=""):
    (script,) = [block for block in blocks("reference/jobs", "sh") if "--no-start" in block]
    script = re.sub(r"(?m)^tar .*", f"touch /run/copied; {copy}", script.replace("postgresql@15-main", "db"))
    host.install("/usr/local/bin/backup", script, mode=0o755)
    host.do(
        f"rm -f /run/copied; polity job add cold --at @yearly --with db {options} -- /usr/local/bin/backup"
    )


def has_copied(host):
    return host.run("test -e /run/copied").returncode == 0


def wait_for_server(host):
    wait_for(lambda: host.property("db", "ActiveState") == "active", 60, "the server", seen=host.log)
    assert answer(host, "unpin db")["outcome"] == "not_pinned"


def test_the_service_returns_after_a_success_a_failure_and_an_overrun(site):
    host = site["db1"]
    stays_down = 'systemctl restart reader; test "$(systemctl is-active db)" = inactive'
    for copy, options in [(stays_down, ""), ("false", ""), ("sleep 999", "--max-runtime 20")]:
        add_backup(host, copy, options)
        done = host.run("polity job run cold", timeout_s=120)
        assert has_copied(host), done
        assert (done.returncode == 0) == (copy == stays_down), done
        wait_for_server(host)


def test_the_service_returns_after_a_reboot(site):
    host = site["db1"]
    add_backup(host, "sleep 999")
    host.do("systemctl start --no-block polity-job-manual@cold")
    wait_for(lambda: has_copied(host), 60, "the copy", seen=host.log)
    assert "already pinned" in host.do("polity pin db 2>&1")
    host.do("systemctl start --no-block --job-mode=replace-irreversibly shutdown.target")
    wait_for(lambda: not host.property("shutdown.target", "Job"), 120, "the shutdown", seen=host.log)
    site.pull_plug(host)
    site.plug_in(host)
    wait_for_server(host)


def test_an_operators_pin_is_left_alone(site):
    host = site["db1"]
    add_backup(host, "true")
    server = pid(host, "db")
    host.do("polity pin db")
    done = host.run("polity job run cold", timeout_s=120)
    assert done.returncode
    assert "db is pinned" in done.stdout + done.stderr
    assert pid(host, "db") == server
    assert answer(host, "unpin db")["outcome"] == "unpinned"
