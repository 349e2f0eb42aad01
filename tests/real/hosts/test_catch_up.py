"""`polity job add --catch-up` on three hosts with systemd."""

import json
import time

import pytest

from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import Host
from tests.support.shapes import mismatches

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
RECORD = "--shell 'echo $POLITY_ROLE $POLITY_NODE >>/run/shared/runs'"
STAMP = "/var/lib/systemd/timers/stamp-polity-job@{}.timer"
TELLS_LATE_FROM_ON_TIME = """
from polity_cli.jobs.schedulers.timers.timer_stamp import JobUnits, time, was_active_at
assert [was_active_at(JobUnits("new"), time() - ago_s) for ago_s in (0, 600)] == [True, False]
"""


def has_fired(host: Host, role: str) -> bool:
    return host.property(f"polity-job@{role}", "ExecMainStartTimestampMonotonic") != "0"


def stamp_of(host: Host, role: str) -> int:
    return int(host.do(f"stat -c %Y {STAMP.format(role)}"))


def wait_until_done(host: Host, *roles: str) -> None:
    for role in roles:
        wait_for(
            lambda role=role: has_fired(host, role) and host.property(f"polity-job@{role}", "MainPID") == "0",
            180,
            f"{role} to end on {host.name}",
            seen=host.log,
        )
        assert host.property(f"polity-job@{role}", "Result") == "success"


def test_the_whole_site_is_off_at_the_scheduled_time(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    (runs := site.shared / "runs").touch()
    set_up(site)

    # The stamp of an earlier timer would make systemd start this job at once.
    began_s = time.monotonic()
    db1.do(f"touch -d 2020-01-01 {STAMP.format('new')}; polity job add new --at @daily --catch-up {RECORD}")
    add_s = time.monotonic() - began_s
    assert not has_fired(db1, "new")
    db1.do(f"/opt/polity/bin/python -c '{TELLS_LATE_FROM_ON_TIME}'")
    db1.do(f"polity job remove new; test ! -e {STAMP.format('new')}")

    due = int(time.time() + 10 + 18 * add_s) // 60 * 60 + 60
    job = f"--at '{time.gmtime(due).tm_min} * * * *' {RECORD}"
    on_all(site, f"polity job add plain {job}; polity job add nightly {job}")
    for host in (db1, db2):
        assert "--catch-up option differs on " in host.do(f"polity job add nightly --catch-up {job}")
        host.do(f"polity job add paused --catch-up {job}")
    db1.do(f"polity job add stale --catch-up --start-within 1 {job}; polity pause paused --force")
    db1.do("polity pause nightly --force; polity resume nightly")  # an earlier pause does not count
    for host in site.hosts:
        site.pull_plug(host)
    assert time.time() < due, "the setup took too long"
    time.sleep(due + 2 - time.time())

    # The power returns only briefly, and not for a quorum.
    site.plug_in(db1)
    # A run that the power cut stops before it has reset its timer's stamp is not caught up.
    jobs = "nightly", "paused", "stale"
    wait_for(lambda: all(stamp_of(db1, role) == due - 1 for role in jobs), 120, "the runs to wait")
    site.pull_plug(db1)

    site.plug_in(db1)
    site.plug_in(db3)
    wait_until_done(db1, *jobs)
    assert runs.read_text() == "nightly db1\n"
    assert stamp_of(db1, "nightly") == due
    assert "use `polity job run stale`" in db1.log()
    assert "db1  exited with status 0" in db3.do("polity slots nightly")

    db1.do("polity resume paused")
    site.plug_in(db2)
    wait_until_done(db2, "nightly", "paused")
    assert runs.read_text() == "nightly db1\n"
    assert "of nightly" not in db2.log()
    assert not any(has_fired(host, "plain") for host in site.hosts)
    assert not has_fired(db3, "nightly")

    wait_for(lambda: "nightly has --catch-up on db1, db2" in db1.do("polity job list"), 60, "db2's report")
    listing = json.loads(db1.do("polity job list --json"))
    nightly = [(it["nodes"], it["catch_up"]) for it in listing["jobs"] if it["role"] == "nightly"]
    assert nightly == [(["db3"], False), (["db1", "db2"], True)]
    assert "--catch-up set on db1" in db3.run("polity status").stdout
    assert not mismatches(listing)


@pytest.mark.release
def test_a_waiting_catch_up_is_not_notified_and_a_pause_cancels_it(site_of):
    site = site_of(3)
    db1, db2, _ = site.hosts
    (runs := site.shared / "runs").touch()
    (messages := site.shared / "messages").touch()
    set_up(site)
    notify = '[notify]\nexec = "cat >>/run/shared/messages"'
    on_all(site, f"echo '{notify}' >>/etc/polity/polity.toml")
    slow_start = "ExecStartPre=sh -c 'while [ -e /run/shared/slow ]; do sleep 1; done'\nTimeoutStartSec=600"
    due = time.gmtime(time.time() - 3600)
    evening = int(time.time()) - 7200
    job = f"--with db --at '{due.tm_min} {due.tm_hour} * * *' {RECORD}"
    for host in (db1, db2):
        host.install("/etc/systemd/system/db.service", f"[Service]\n{slow_start}\nExecStart=sleep 9999\n")
        host.do(f"systemctl daemon-reload; polity service add db; polity job add plain {job}")
        host.do(f"polity job add dump --catch-up {job}; polity job add unwanted --catch-up {job}")
    for host in (db1, db2):
        host.do(f"sed -i 's/--since=[0-9]*/--since={evening}/' /etc/systemd/system/polity-job*.service")
        host.do(f"touch -d @{evening} {STAMP.format('*')}")
    for host in site.hosts:
        site.pull_plug(host)
    (site.shared / "slow").touch()
    for host in site.hosts:
        site.plug_in(host)

    wait_for(lambda: "plain did not run" in messages.read_text(), 180, "the other job's alert", seen=db1.log)
    assert "dump did not run" in db1.run("polity status").stdout
    db1.do("polity pause unwanted --force; polity resume unwanted")  # --force, because it has never run
    (site.shared / "slow").unlink()
    holder = site[db1.do("polity who --quiet db").strip()]
    wait_until_done(holder, "dump", "unwanted")
    # The standby may learn of a short pause only when it could start the job.
    standby = db2 if holder is db1 else db1
    db1.do(f"polity transfer db --to {standby.name} --until-up")
    wait_until_done(standby, "dump", "unwanted")
    assert runs.read_text().split()[::2] == ["dump"]
    assert "dump did not run" not in messages.read_text()
    assert "unwanted did not run" in db1.run("polity status").stdout
