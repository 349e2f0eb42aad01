"""`polity export` on hosts with systemd, also beside the latest release."""

import json

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import SLEEPS, UNITS, answer, install
from tests.support.releases import LATEST, exported

pytestmark = pytest.mark.release
JOB = "polity job add \"it's 100%\" --at '0 3 29 2 *' --retries 2"
SERVICE = "polity service add shop --ip 10.0.0.120/24 --health-cmd 'test \"$HOME\" != 100%\n# \\ ü'"
FILES = f"cd {UNITS}; grep -r '' polity-[js]* shop.service.d | grep -v own.conf | sort"


def differences(host):
    # `answer` would demand today's keys from the latest release.
    problems = json.loads(host.run("polity status --json").stdout)["work"]["problems"]
    return " ".join(problem["text"] for problem in problems if problem["kind"] == "differs")


def units(host):
    return host.do(f"{FILES} | sed 's/ --since=[0-9]* / /'")


def test_a_new_node_is_set_up_by_an_export(site_of):
    site = site_of(3)
    set_up(site)
    db1, db2, _ = site.hosts
    install(site, "shop.service", SLEEPS)
    db1.install(f"{UNITS}/shop.service.d/own.conf", "[Service]\nNice=1\n")
    debug = "[Service]\nEnvironment=POLITY_LOG_LEVEL=debug\n"
    db1.install(f"{UNITS}/polity-service@shop.service.d/own.conf", debug)
    db1.do(f"{SERVICE}\n{JOB} -- printf '%s\\n' '$HOME' -- ''")
    before = (db1.do(FILES), db1.property("shop", "MainPID"))
    notes = db1.do("polity export 2>&1 >/run/shared/export")
    assert f"{UNITS}/shop.service.d/own.conf: a drop-in, for shop" in notes
    assert "polity.conf" not in notes
    assert "manual changes" not in notes
    assert "stopped" not in notes
    for host in (db2, db1):
        host.do("cat /run/shared/export | sh")
    assert (db1.do(FILES), db1.property("shop", "MainPID")) == before
    assert units(db2) == units(db1)
    assert not differences(db1)
    assert "shop: may start, because" in db1.log()
    assert "!= 100%" not in db1.log(), "a check may have a secret"

    db2.do(f"{SERVICE} --restarts 1\n{JOB} -- true")
    wait_for(lambda: "--restarts unset on db1, but 1 on db2" in differences(db1), 30, "the warning")
    wait_for(lambda: "command variant 1 on db1, but variant 2 on db2" in differences(db1), 30, "the warning")


def test_jobs_and_services_of_the_latest_release_keep_running_and_show_no_false_differences(site_of):
    site = site_of(3)
    set_up(site)
    old, upgraded, new = site.hosts
    install(site, "shop.service", SLEEPS)
    source = exported(LATEST, site.shared)
    lines = f"{SERVICE}\n{JOB} -- touch /tmp/ran"
    for host in (upgraded, old):
        switch = f"sed -i '1a import sys; sys.path.insert(0, \"{source}\")' /opt/polity/bin/polity"
        host.do(f"{switch}; systemctl restart polity")
        wait_for(lambda: not answer(new, "job list")["silent"], 60, "the agent")
        host.do(lines)
    new.do(lines)
    pid = upgraded.property("shop", "MainPID")
    upgraded.do("sed -i 2d /opt/polity/bin/polity; systemctl restart polity")

    def check_all_agree():
        def all_report():
            jobs = answer(new, "status").get("work", {}) or {}
            return [len(job["nodes"]) for job in jobs.get("jobs", [])] == [3]

        wait_for(all_report, 60, "all nodes to report the job")
        assert [differences(host) for host in site.hosts] == ["", "", ""]

    check_all_agree()
    before = upgraded.do(f"cat {UNITS}/polity-job*@*.service {UNITS}/polity-job@*.timer")
    assert "manual changes" not in upgraded.do("polity export 2>&1 >/run/shared/export")
    upgraded.do("sh </run/shared/export")
    assert upgraded.do(f"cat {UNITS}/polity-job*@*.service {UNITS}/polity-job@*.timer") == before
    assert upgraded.property("shop", "MainPID") == pid != "0"
    check_all_agree()
    for host in (old, upgraded):
        host.do('polity job run "it\'s 100%"; test -e /tmp/ran')

    # The old supervisor ends with its term, and the new one reports the line of the release.
    upgraded.do("systemctl restart polity-service@shop")
    new.do(f"{SERVICE} --restarts 1")
    wait_for(
        lambda: differences(new).endswith("--restarts unset on db1, db2, but 1 on db3"), 30, "the warning"
    )
