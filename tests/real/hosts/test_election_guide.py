"""Runs the examples of elections.md as written, as an ordinary user, with real Serf agents and cron.

`test_serf_handlers.py` covers the handlers.
"""

import re
import shlex
import time

import pytest

from tests.real.hosts.election_guide import GUIDE, RECORD_CALL, install, set_up
from tests.real.hosts.hosts import on_all, wait_for
from tests.real.hosts.machine import ROOT
from tests.real.hosts.tutorial import steps, without_time
from tests.real.hosts.users_serf import HOME, as_ops, start_serf
from tests.support.pages import blocks


def calls(site, script):
    path = site.shared / script
    return [line.split() for line in path.read_text().splitlines()] if path.exists() else []


def follow(site, heading):
    for name, command, shown in steps(GUIDE, heading):
        done = site[name].run(as_ops(command))
        output = done.stdout + done.stderr
        assert set(map(without_time, shown)) <= set(map(without_time, output.splitlines())), output
        assert done.returncode == (3 if output.startswith("polity: db1 holds") else 0), output


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_examples_in_the_elections_guide_work(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    for host in site.hosts:
        install(host)
        start_serf(host)
    set_up(site)
    follow(site, "From a shell")

    # db1 gets the role, so that its death makes cron take over.
    db1.do(as_ops("polity elect dns --lease 90"))
    crontab = blocks("guides/elections", "crontab")[0]
    follow(site, "From cron")
    on_all(site, as_ops(f"(crontab -l; printf %s {shlex.quote(crontab)}) | crontab -"))
    db3.install("/etc/cron.d/control", "* * * * * ops echo cron can send mail\n")

    assert [host.do(as_ops("bin/runbook")) for host in (db1, db2)] == [
        "",
        "Not promoting: db1 holds primary (term 3)\n",
    ]
    assert calls(site, "promote") == [["db1", "3"]]
    example = blocks("guides/elections", "python")[0]
    program = as_ops(f"/opt/polity/bin/python -c {shlex.quote(example)}")
    assert [host.do(program) for host in (db2, db3)] == [
        "leading in term 1\n",
        "not leading: db2 holds indexer (term 1)\n",
    ]

    def wait_until_cron_is_idle():
        wait_for(
            lambda: (
                5 < time.time() % 60 < 45
                and all(
                    host.run("pgrep -f 'elec[t] dns|from-cro[n]'").returncode
                    for host in site.hosts
                    if host.is_on
                )
            ),
            90,
            "the cron jobs to exit",
        )

    wait_for(lambda: calls(site, "update-dns"), 150, "the first update")
    wait_until_cron_is_idle()
    before = calls(site, "update-dns")
    reports = calls(site, "poll-queue")
    assert 1 <= len(reports) <= len(before) + 1  # the entries were added at about the same time
    assert {name for (name,) in before} == {"db1"}
    site.pull_plug(db1)
    wait_for(lambda: calls(site, "update-dns") != before, 210, "an update from another node")
    wait_until_cron_is_idle()
    after = calls(site, "update-dns")[len(before) :]
    later = calls(site, "poll-queue")[len(reports) :]
    assert len(later) == 2, "the job ran in the minute in which the dns's lease had not expired, too"
    assert {name for (name,) in later} <= {"db2", "db3"}
    assert [name for (name,) in after] == db2.do(as_ops("polity who -q dns")).split()
    subjects = set(re.findall(r"Subject: Cron <.+> (.*)", (site.shared / "mail").read_text()))
    assert subjects == {"echo cron can send mail"}, (site.shared / "mail").read_text()
    follow(site, "When a holder dies")

    site.plug_in(db1)
    start_serf(db1, start_join=["10.0.0.2:8946"])
    log = f"{HOME}/.local/state/polity/polity@db1.log"
    wait_for(lambda: db1.read(log).count("voting as db1") == 2, 150, "cron to start the agent")
    assert db1.run(as_ops("polity elect dns --take-over --wait")).returncode == 3

    table = blocks("reference/failover", "toml")[0]
    db2.do(as_ops(f"printf %s {shlex.quote(table)} >>~/.config/polity/polity.toml; polity agent --reload"))
    assert db2.do(as_ops("polity who -q primary")) == "db2\n", "the RPC token is still found"


@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_job_survives_a_broken_node_and_a_missed_run_is_reported(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    for host in site.hosts:
        install(host)
        start_serf(host)
    set_up(site)
    db1.do(as_ops("polity voters --ready --wait --timeout 50"))
    (command,) = {as_ops(command) for _, command, _ in steps(GUIDE, "From cron")}
    db1.do(command)
    wait_for(lambda: calls(site, "poll-queue"), 120, "the first run")
    db2.do(command)

    db1.do(as_ops("polity agent --uninstall; rm .local/bin/polity"))  # its Serf stays alive
    wait_for(lambda: ["db2"] in calls(site, "poll-queue"), 120, "a run on db2")
    db2.do("systemctl stop cron")
    status = as_ops("polity status")
    wait_for(lambda: "db2 cannot run poller: cron did not" in db3.run(status).stdout, 200, "the warning")
    wait_for(lambda: "poller did not run at" in db3.run(status).stdout, 600, "a missed run")


def test_the_readme_has_the_job_and_the_crontab_of_the_guide():
    readme = re.findall(r"```crontab\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert readme == blocks("guides/elections", "crontab")[:1]
    assert all(
        f"$ {command}\n" in (ROOT / "README.md").read_text() for _, command, _ in steps(GUIDE, "From cron")
    )


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_timer_does_not_overlap_a_slow_run_and_fails_without_a_quorum(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    for host in site.hosts:
        install(host)
        start_serf(host)
        for unit in blocks("guides/elections", "ini"):
            host.install(unit.splitlines()[0].removeprefix("# "), unit)
    set_up(site)
    db1.do(as_ops("polity voters --ready --wait --timeout 50"))
    db1.install(f"{HOME}/bin/send-report", f"{RECORD_CALL}exec sleep 600\n", mode=0o755)
    db1.do("systemctl daemon-reload; systemctl start --no-block report.service")
    wait_for(lambda: calls(site, "send-report"), 60, "the slow run")

    minute = time.time() // 60
    wait_for(lambda: time.time() // 60 > minute, 90, "the next slot")
    db2.do("systemctl daemon-reload; systemctl start report.service")
    assert calls(site, "send-report") == [["db1"]]
    db1.do("systemctl stop report.service")
    db1.do("systemctl enable --now report.timer")
    assert db1.do("systemctl is-active report.timer") == "active\n"
    db1.do("systemctl stop report.timer report.service")

    before = calls(site, "send-report")
    site.pull_plug(db1)
    site.pull_plug(db3)
    assert db2.run("systemctl start report.service").returncode != 0
    assert db2.do("systemctl is-failed report.service") == "failed\n"
    assert calls(site, "send-report") == before
