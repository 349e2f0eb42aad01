"""A cluster of an older release is stopped, upgraded and started by the manual, and keeps all of its work."""

import json

import pytest

from polity_cli import __version__
from tests.real.hosts.debian import commands
from tests.real.hosts.debian import debian as debian
from tests.real.hosts.hosts import on_all, wait_for
from tests.real.hosts.old_releases import INSTALLS_S, WITH_OLD_DEPENDENCIES, set_up_release
from tests.real.hosts.services import SLEEPS, active, answer, install, running, wait_until_standing_by

pytestmark = [
    pytest.mark.release,
    pytest.mark.timeout(1800),  # each test builds a Debian system and two packages
    pytest.mark.parametrize("debian", [WITH_OLD_DEPENDENCIES], ids=["bookworm"], indirect=True),
]
REPORT = '#!/bin/sh\necho "$GREETING" >>/run/shared/reports\n'


@pytest.mark.parametrize("release", ["6dbe0d46", "aa49b4dc"], ids=["0.3.0", "0.8.0"])
def test_roles_services_and_jobs_are_intact(debian, tmp_path, release):
    db1, db2, db3 = debian.hosts
    set_up_release(debian, release, tmp_path / "old")
    for unit in ("web", "mail"):
        install(debian, f"{unit}.service", SLEEPS)
    for host in (db1, db2):
        host.install("/usr/local/bin/report", REPORT, mode=0o755)
        host.do(
            "polity service add web --ip 10.0.0.100/24 --timeout 60; polity service add mail --timeout 60"
        )
        host.do("polity job add report --at '* * * * *' --env 'GREETING=good  day' -- report")
    db3.do("polity elect primary --timeout 60; polity pause mail --timeout 60")
    term = json.loads(db3.do("polity who web --json"))["term"]  # `answer` would demand today's keys

    *steps, reboot = commands("docs/operations/upgrading.md", "## From an older release")
    for step in steps:
        for host in debian.hosts:
            host.do(step, timeout_s=INSTALLS_S)
    assert active(debian, "web") == []
    (reports := debian.shared / "reports").write_text("")
    for host in debian.hosts:
        host.run(reboot)
        host.wait_until_gone()
        debian.pull_plug(host)
        debian.plug_in(host)

    assert on_all(debian, "polity --version") == [f"polity {__version__}\n"] * 3
    db1.do("polity voters --ready --wait --timeout 120", timeout_s=150)
    assert db1.do("polity who primary").startswith("db3 holds primary (term 1)")
    holder = running(debian, "web")
    assert answer(db3, "who web")["term"] > term
    assert "10.0.0.100" in holder.read("/proc/1/net/fib_trie")
    wait_for(reports.read_text, 150, "the job's next time", seen=db1.log)
    assert reports.read_text() == "good  day\n"

    assert active(debian, "mail") == [], "it is paused"
    db3.do("polity resume mail --timeout 60")
    running(debian, "mail")
    standby = db2 if holder is db1 else db1
    wait_until_standing_by(standby, "web")
    debian.pull_plug(holder)
    wait_for(lambda: active(debian, "web") == [standby], 120, "a failover", seen=standby.log)
