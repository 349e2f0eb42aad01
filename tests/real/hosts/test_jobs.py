"""`polity job` on three hosts with systemd."""

import json
import shlex
import time
from itertools import pairwise
from typing import Any

import pytest

from polity_cli.roles.run.slots.cron import time_of
from tests.real.hosts.fixtures import Sites
from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import Host, Site
from tests.support.releases import V0_11_0, exported
from tests.support.shapes import mismatches

pytestmark = pytest.mark.slow
UNITS = "/etc/systemd/system"
NEVER = "--at '0 3 29 2 *'"
ODD = ["%H", "$HOME", ";", "", "--", "a\\b \"'\nc"]
BACKUP = """#!/bin/sh
printf '<%s>' "$(id -un)" "$FROM" "$@" >/dev/stderr
printf '\\377\\033[2J\\n'
test -e /tmp/repaired || exit 2
"""
IMPORT = """#!/bin/sh
left=2000
trap left=50 TERM
while [ $((left -= 1)) -gt 0 ]; do echo order >>/var/data/orders; sleep 0.05; done
echo complete >>/var/data/orders
"""


@pytest.fixture(scope="module")
def site(new_site: Sites) -> Site:
    return confined(new_site())


def confined(site: Site) -> Site:
    for host in site.hosts:
        host.confine_agent()
    set_up(site)
    return site


def answer(host: Host, command: str, words: str = "") -> dict[str, Any]:
    found = json.loads(host.run(f"polity {command} --json {words}").stdout)
    assert not mismatches(found)
    return found


def errors(host: Host, role: str) -> list[str]:
    problems = answer(host, "status")["work"]["problems"]
    return [it["text"] for it in problems if (it["role"], it["level"]) == (role, "error")]


def problems(host: Host) -> list[tuple[str, str]]:
    return [(it["role"], it["kind"]) for it in answer(host, "status")["work"]["problems"]]


def restart_agent(site: Site, host: Host) -> None:
    host.do("systemctl daemon-reload; systemctl restart polity")
    wait_for(
        lambda: not any(answer(it, "job list")["silent"] for it in site.hosts), 60, "all agents to answer"
    )


def test_a_job_can_be_added_run_and_removed(site: Site) -> None:
    db1, db2, db3 = site.hosts
    line = f"backup {NEVER} --time-zone Europe/Berlin --user nobody -- run-backup {shlex.join(ODD)}"
    for host in (db1, db2):
        host.install("/usr/local/bin/run-backup", BACKUP, mode=0o755)
        host.install(f"{UNITS}/polity-job@backup.service.d/own.conf", "[Service]\nEnvironment=FROM=drop-in\n")
        assert answer(host, "job add", line)["outcome"] == "added"
    assert answer(db1, "job add", line)["outcome"] == "unchanged"
    db1.do("systemctl start polity-job@backup")
    wait_for(lambda: db1.property("polity-job@backup", "SubState") == "dead", 30, "the run to end")
    assert answer(db3, "job logs", "backup")["exit_code"] == 4, "the latest slot was before the job was added"

    said = "".join(f"<{word}>" for word in ["nobody", "drop-in", *ODD])
    assert db1.run("polity job run backup >/tmp/said").returncode == 2
    assert db1.read("/tmp/said").startswith(said)
    assert db3.do("polity job logs backup").endswith(f" s\n{said}\\xff\\x1b[2J\n")
    assert errors(db3, "backup")
    db2.do("touch /tmp/repaired")
    assert answer(db2, "job run", "backup 2>/dev/null")["attempt"] == 2
    assert not errors(db3, "backup")

    db2.do("systemctl stop polity-job@backup.timer")
    (listed,) = answer(db3, "job list")["jobs"]
    assert (listed["nodes"], listed["problems"]) == (["db1", "db2"], {"db2": "its timer is stopped"})
    assert "systemctl enable --now polity-job@backup.timer" in db2.run("polity doctor").stdout
    assert [answer(host, "job remove", "backup")["retired"] for host in (db1, db2)] == [False, True]
    assert "backup" not in db3.run("polity status").stdout
    runs = answer(db3, "job history", "backup")["runs"]
    assert [(run["node"], run["state"], run["last_line"]) for run in runs] == [
        ("db1", "failed", None),
        ("db2", "done", None),
    ]
    left = db1.do(f"find {UNITS} /var/log/polity-jobs -name '*backup*' ! -path '*/.history/*'")
    assert left.split() == [f"{UNITS}/polity-job@backup.service.d"]


def test_only_the_first_add_on_a_node_must_match_another_node(site: Site) -> None:
    db1, db2, db3 = site.hosts
    add = f"polity job add nightly {NEVER}"
    db1.do(f"{add} --time-zone Europe/Berlin -- true")
    refused = answer(db2, "job add", f"nightly {NEVER} --retries 1 -- true")
    assert (refused["exit_code"], "(Europe/Berlin) instead of" in refused["error"]) == (2, True)
    assert "would be refused" in db2.do(f"{add} --dry-run -- true 2>&1")
    other = db2.run(f"{add} --time-zone Europe/Berlin -- false")
    assert (other.returncode, "exists on db1, with another command" in other.stderr) == (2, True)
    assert "is added" in db2.do(refused["hint"].split("`")[1])

    assert "omits --time-zone Europe/Berlin, --retries 1" in db2.run(f"{add} -- false").stderr
    assert "changed --time-zone from Europe/Berlin to UTC" in db2.do(f"{add} --replace -- false")
    assert db3.run(f"{add} -- true").returncode == 2, "the command of one node, and the times of another"
    db3.do(f"{add} -- false")
    on_all(site, "polity job remove nightly")


def test_a_pasted_crontab_command_works_as_a_job(site: Site) -> None:
    db1, _, db3 = site.hosts
    db1.do("echo PROXY=on >>/etc/environment; echo 'nobody - nofile 99' >>/etc/security/limits.conf")
    pasted = f"polity job add dump {NEVER} -- du -s /etc 2>&1 | gzip >/tmp/dump.gz"
    shown = db1.do(f"script -qec {shlex.quote(pasted)} /dev/null")
    assert "--time-zone UTC -- du -s /etc\nwarning: your shell" in shown
    assert db1.do("zcat /tmp/dump.gz").count("du -s /etc") == 1

    db1.do("install -d -o nobody /opt/mail")
    script = "(sleep 1; echo $PROXY $OWN $(ulimit -n) >sent) & sleep 600 &"
    options = f"{NEVER} --user nobody --env OWN=1 --chdir /opt/mail --linger 3"
    quoted = f"polity job add dump {options} --shell '{script}'"
    assert "warning" not in db1.do(f"script -qec {shlex.quote(quoted)} /dev/null")
    cut_short = db1.run("polity job run dump 2>&1")
    assert cut_short.returncode == 121
    assert "sleep (process" in cut_short.stdout
    assert db1.read("/opt/mail/sent") == "on 1 99\n"
    assert ("dump", "cut_off") in problems(db3)
    assert answer(db1, "job remove", "dump")["retired"]


def test_a_pipeline_is_refused_only_in_a_job_that_no_node_has(site: Site) -> None:
    db1, db2, _ = site.hosts
    add = f"polity job add piped {NEVER} --shell 'false | cat' 2>&1"
    refused = db1.run(add)
    assert (refused.returncode, "set -o pipefail" in refused.stdout) == (2, True)
    db1.do(f"polity job add piped {NEVER} --shell true")
    assert "warning: piped has a pipeline" in db1.do(add)
    assert "pipeline" not in db1.do(add)
    assert "warning: piped has a pipeline" in db2.do(add)
    for host in (db1, db2):
        host.do("polity job remove piped")


def test_only_root_and_the_job_can_read_its_variables(site: Site) -> None:
    db1, db2, db3 = site.hosts
    value = "s3cret %n $HOME \\ '\"\n"
    for host in (db1, db2):
        script = '#!/bin/sh\nprintf %s "$WORD" >/opt/notes/received; ps axww >/opt/notes/processes\n'
        host.install("/usr/local/bin/note", script, mode=0o755)
        host.do("install -d -o daemon /opt/notes")
    add = f"polity job add note {NEVER} --user daemon --env WORD={shlex.quote(value)} -- note"
    assert "s3cret" not in db1.do(add)
    db2.do(f"PYTHONPATH={exported(V0_11_0, site.shared)} {add}")
    assert ("note", "differs") not in problems(db3)

    def run_and_search(host: Host) -> str:
        host.do("rm -f /opt/notes/received; polity job run note")
        assert host.read("/opt/notes/received") == value
        search = f"setpriv --reuid=nobody grep -rls s3cret {UNITS} /opt/notes/processes"
        show = "systemctl show polity-job@note polity-job-manual@note"
        return host.run(f"{search}; {show} | grep s3cret").stdout

    assert run_and_search(db1) == ""
    assert (
        db1.do("polity export >/tmp/script; grep -q s3cret /tmp/script && stat -c %a /tmp/script") == "600\n"
    )
    assert "ExecStart" in run_and_search(db2)
    db2.do("polity upgrade; polity job upgrade")
    restart_agent(site, db2)
    assert run_and_search(db2) == ""
    assert ("note", "differs") not in problems(db3)
    db2.do(add.replace("s3cret", "other"))
    assert ("note", "differs") in problems(db3)

    db1.do(f"rm {UNITS}/polity-job@note.env-1")
    assert "--env values are not in" in db1.run("polity job run note 2>&1").stdout
    for host in (db1, db2):
        assert "env" not in host.do(f"polity job remove note >&2; ls {UNITS} | grep note || true")


def test_an_upgrade_repairs_a_timer_that_an_old_release_stopped_for_half_of_the_year(site: Site) -> None:
    db1 = site["db1"]
    add = "polity job add seasonal --at '0 3 * * *' --time-zone CET -- touch /run/seasonal"
    db1.do(f"PYTHONPATH={exported(V0_11_0, site.shared)} {add}")

    def next_in_july() -> str:
        lines = f"sed -n 's/^OnCalendar=//p' {UNITS}/polity-job@seasonal.timer"
        calendar = "TZ=Europe/Berlin xargs -d '\\n' systemd-analyze calendar --base-time=2030-07-01"
        return db1.do(f"{lines} | {calendar}")

    assert "2030-07-01 01:00:00 UTC" not in next_in_july()
    activated = db1.property("polity-job@seasonal.timer", "InactiveExitTimestampMonotonic")
    db1.do("polity job upgrade")
    assert "2030-07-01 01:00:00 UTC" in next_in_july()
    assert "Europe/Brussels" in db1.property("polity-job@seasonal.timer", "TimersCalendar")
    # systemd counts from the activation, so it does not take the times since then for missed ones.
    assert db1.property("polity-job@seasonal.timer", "InactiveExitTimestampMonotonic") != activated
    assert json.loads(db1.do(add.replace(" -- ", " --json -- ")))["has_changes"] is False
    db1.do("test ! -e /run/seasonal; polity job remove seasonal")


@pytest.mark.parametrize("command", ["upgrade", "add"])
def test_a_repair_revives_an_elapsed_timer_without_catching_up(site: Site, command: str) -> None:
    db1 = site["db1"]
    add = "polity job add dormant --at '0 3 * * *' --time-zone CET --catch-up -- true"
    timer = "polity-job@dormant.timer"
    db1.do(f"PYTHONPATH={exported(V0_11_0, site.shared)} {add}")
    # This is the state in summer: systemd has found no next time, and the timer last fired months ago.
    db1.install(f"{UNITS}/{timer}.d/never.conf", "[Timer]\nOnCalendar=\nOnCalendar=2020-01-01\n")
    db1.do(f"touch -d '100 days ago' /var/lib/systemd/timers/stamp-{timer}")
    db1.do(f"systemctl daemon-reload && systemctl restart {timer} && rm -r {UNITS}/{timer}.d")
    assert db1.property(timer, "SubState") == "elapsed"

    db1.do("polity job upgrade" if command == "upgrade" else add)

    assert db1.property(timer, "SubState") == "waiting"
    assert db1.property("polity-job@dormant.service", "InactiveExitTimestampMonotonic") == "0"
    db1.do("polity job remove dormant")


def add_service(hosts: list[Host]) -> None:
    for host in hosts:
        host.install(f"{UNITS}/db.service", "[Service]\nExecStart=sleep 600\n")
        host.do("polity service add db")


def test_a_cold_backup_keeps_the_role_unless_it_leaves_the_service_stopped(site: Site) -> None:
    db1, db2, db3 = site.hosts
    add_service([db1, db2])
    script = "systemctl stop db; test ! -e /tmp/broken || exit 7; sleep 2; polity status; systemctl start db"
    db1.do(f"polity job add cold {NEVER} --with db --shell '{script}'")
    term = answer(db3, "who", "db")["term"]
    assert "db is stopped on db1 while one of its jobs" in db1.do(
        "polity job run cold; systemctl is-active db"
    )
    assert answer(db3, "who", "db")["term"] == term

    assert db1.run("touch /tmp/broken; polity job run cold").returncode == 7
    wait_for(lambda: db2.property("db", "ActiveState") == "active", 30, "the role to move")
    wait_for(lambda: answer(db3, "who", "db").get("waiting") == ["db1"], 30, "db1 to stand by")
    db1.do("polity job remove cold; polity service remove db")
    db2.do("polity service remove db")


@pytest.mark.parametrize(
    "event",
    [
        "systemctl kill --signal=KILL db",
        pytest.param("polity pause db --force", marks=pytest.mark.release),
        pytest.param("systemctl kill --signal=KILL polity-service@db", marks=pytest.mark.release),
        pytest.param("systemctl stop var-data.mount || polity pause db --force", marks=pytest.mark.release),
    ],
)
def test_a_job_finishes_its_batch_before_its_disk_is_unmounted(site: Site, event: str) -> None:
    db1 = site["db1"]
    db1.do("rm -rf /var/disk /tmp/import; mkdir /var/disk")
    db1.install(f"{UNITS}/var-data.mount", "[Mount]\nWhat=/var/disk\nWhere=/var/data\nOptions=bind\n")
    db1.install(f"{UNITS}/db.service", "[Service]\nExecStart=sleep 600\n")
    db1.install("/usr/local/bin/import", IMPORT, mode=0o755)
    db1.do("polity service add var-data.mount db --fence manual")
    db1.do(f"polity job add import {NEVER} --with db -- import")
    db1.do("(polity job run import || echo exit $?) >/tmp/import 2>&1 &")
    wait_for(lambda: db1.read("/var/disk/orders"), 30, "the job to start")

    db1.do(event)
    wait_for(lambda: "exit 123" in db1.read("/tmp/import"), 30, "the job to be stopped", seen=db1.log)
    db1.do("polity job remove import; polity resume db; polity service remove db")
    assert db1.read("/var/disk/orders").endswith("complete\n")
    assert db1.do("ls /var/data") == ""


@pytest.mark.release
def test_a_job_runs_where_its_service_is_up_and_stops_when_the_service_moves(site: Site) -> None:
    db1, db2, db3 = site.hosts
    line = f"copy {NEVER} --with db --shell 'echo on $POLITY_NODE; test -e /tmp/quick || sleep 600'"
    assert "not the role of a service" in answer(db1, "job add", line)["error"]
    add_service([db1, db2])
    for host in (db1, db2):
        host.do(f"polity job add {line}")
    refused = db2.run("touch /tmp/quick; polity job run copy")
    assert (refused.returncode, "run this command on db1" in refused.stdout) == (3, True)

    db1.do("(polity job run copy || echo exit $?) >/tmp/copy 2>&1 &")
    wait_for(lambda: "on db1" in db1.read("/tmp/copy"), 30, "the job to start")
    waited = db3.run("polity transfer db --to db2 --wait-for-jobs --timeout 2")
    assert (waited.returncode, "db has not been transferred: the job copy" in waited.stderr) == (3, True)
    for command in ("pause db", "transfer db --to db2"):
        refused = db3.run(f"polity {command}")
        assert (refused.returncode, "the job copy is running with db on db1" in refused.stderr) == (3, True)
    assert "will be interrupted" in db3.do("polity transfer db --to db2 --force 2>&1")
    wait_for(lambda: "exit 123" in db1.read("/tmp/copy"), 30, "the job to be stopped")
    assert "db is no longer up on db1" in errors(db3, "copy")[0]
    wait_for(lambda: "on db2" in db2.run("polity job run copy").stdout, 30, "the job to run on db2")
    for host in (db1, db2):
        host.do("polity job remove copy; polity service remove db")


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_timer_waits_for_its_service_a_retry_follows_it_and_a_drain_waits(site: Site) -> None:
    db1, db2, db3 = site.hosts
    (record := site.shared / "copies").touch()
    add_service([db1, db2])
    db3.do("polity pause db")
    wait_for(lambda: time.gmtime().tm_sec < 45, 30, "enough time before the next minute")
    script = "echo $POLITY_NODE >>/run/shared/copies; until test -e /run/shared/go; do sleep 0.2; done"
    at = f"--at '{(time.gmtime().tm_min + 1) % 60} * * * *' --retries 1 --retry-delay 1"
    on_all(site, f"polity job add follow {at} --with db --shell '{script}'")
    wait_for(
        lambda: all("follow cannot start on this node" in it.log() for it in site.hosts), 120, "the timers"
    )
    assert record.read_text() == ""

    db3.do("polity resume db")
    wait_for(lambda: record.read_text().endswith("\n"), 60, "the first attempt")
    first = site[record.read_text().strip()]
    second = db2 if first is db1 else db1
    first.do("systemctl is-active db; systemctl restart db; sleep 3")
    assert "is running" in db3.do("polity slots follow"), "a restart in place does not stop the job"
    first.do(f"polity transfer db --to {second.name} --force")
    wait_for(lambda: record.read_text().split() == [first.name, second.name], 60, "the second attempt")

    assert "db is needed by the job follow" in second.run("sleep 6; polity drain --timeout 10").stderr
    second.do("systemctl is-active db; touch /run/shared/go; polity drain; polity undrain")
    assert not errors(db3, "follow")
    on_all(site, "polity job remove follow")
    for host in (db1, db2):
        host.do("polity service remove db")


@pytest.mark.release
def test_a_manual_start_outlives_its_terminal_and_excludes_other_runs(site: Site) -> None:
    db1, db2, _ = site.hosts
    on_all(site, f"polity job add long {NEVER} --private-output -- sh -c 'echo secret; exec sleep 600'")
    for signal, fate in (("INT", "cut_off"), ("HUP", "running")):
        db1.do("systemd-run --collect --unit=terminal polity job run long")
        wait_for(lambda: "is running\nsecret" in db1.run("polity job logs long").stdout, 30, "its output")
        db1.do(f"systemctl kill --signal={signal} terminal")
        wait_for(lambda: db1.property("terminal", "LoadState") == "not-found", 30, "the command to end")
        last = answer(db2, "job logs", "long")["attempts"][-1]
        assert (last["run"]["fate"], last["state"], last["output"]) == (fate, "private", None)
    assert [answer(host, "job run", "long")["exit_code"] for host in (db1, db2)] == [3, 3]
    db1.do(answer(db1, "job remove", "long")["hint"].split("`")[1])
    assert any("is retired" in said for said in on_all(site, "polity job remove long"))
    assert db1.property("polity-job-manual@long", "MainPID") == "0"


@pytest.mark.release
def test_a_role_is_not_retired_while_a_node_is_unreachable(site: Site) -> None:
    db1, _, db3 = site.hosts
    for host in (db1, db3):
        host.do(f"polity job add quiet {NEVER} true; polity job run quiet")
    db3.do("systemctl stop polity")
    assert "db3 did not answer" in db1.do("polity job remove quiet")
    assert "quiet" in db1.do("polity roles")
    restart_agent(site, db3)
    assert answer(db3, "job remove", "quiet")["retired"]


@pytest.mark.release
def test_a_service_is_retired_with_its_last_node(site: Site) -> None:
    db1, db2, db3 = site.hosts
    for host in (db1, db2):
        host.install(f"{UNITS}/web.service", "[Service]\nExecStart=sleep 600\n")
        host.do("polity service add web --max 2")
    assert "role of a service" in answer(db3, "job add", f"web {NEVER} true")["error"]
    assert "still set up on db2" in db1.do("polity service remove web")
    assert answer(db2, "service remove", "web")["retired"]
    assert "web" not in db3.run("polity status").stdout


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_minutely_job_survives_a_power_loss_a_drain_and_a_new_schedule(site: Site) -> None:
    (record := site.shared / "ticks").touch()
    command = "sh -c 'echo $POLITY_SLOT $POLITY_NODE | tee -a /run/shared/ticks'"

    def ticks() -> list[list[str]]:
        return [line.split() for line in record.read_text().splitlines()]

    def next_run() -> tuple[Host, Host]:
        count = len(ticks())
        wait_for(lambda: len(ticks()) > count, 200, "the next run")
        slot, node = ticks()[-1]
        other = next(host for host in site.hosts if host.is_on and host.name != node)
        wait_for(lambda: f" s\n{slot} {node}" in other.run("polity job logs tick").stdout, 30, "its output")
        assert not errors(other, "tick")
        return site[node], other

    on_all(site, f"polity job add tick --at '* * * * *' -- {command}")
    first, other = next_run()
    site.pull_plug(first)
    assert answer(other, "job logs", "tick")["attempts"][0]["state"] == "no_answer"
    second, _ = next_run()
    site.plug_in(first)
    wait_for(lambda: not answer(other, "job list")["silent"], 60, "the node to return")
    assert first.property("polity-job@tick.timer", "ActiveState") == "active"
    second.do("polity drain")
    assert next_run()[0] is not second
    second.do("polity undrain")

    change = f"polity job add tick --at '{(time.gmtime().tm_min + 1) % 2}-59/2 * * * *' -- {command}"
    assert "to avoid an extra run" in first.do(change)
    assert not errors(first, "tick")
    next_run()
    on_all(site, change)
    next_run()
    assert [(time_of(b) - time_of(a)).seconds for (a, _), (b, _) in pairwise(ticks())] == [60, 60, 60, 120]
    assert on_all(site, "systemctl list-units --failed --no-legend 'polity-job*'") == [""] * 3
    on_all(site, "polity job remove tick")


@pytest.mark.release
def test_jobs_work_with_retries_a_full_disk_and_agents_of_another_user(site_of) -> None:
    site = confined(site_of(3))
    db1, db2, db3 = site.hosts
    for host in (db1, db2):
        host.install(
            f"{UNITS}/polity.service.d/user.conf",
            "[Service]\nUser=daemon\nSupplementaryGroups=polity\nEnvironment=POLITY_STATE_DIR=%S/polity\n",
        )
        restart_agent(site, host)
    wait_for(lambda: time.gmtime().tm_sec < 45, 30, "enough time before the next minute")
    at = f"--at '{(time.gmtime().tm_min + 1) % 60} * * * *' --retries 2 --retry-delay 1"
    for host in (db1, db2):
        host.do(f"polity job add flaky {at} -- sh -c 'echo $POLITY_ATTEMPT; test $POLITY_ATTEMPT -ge 3'")
    wait_for(
        lambda: "exited with status 0" in db3.run("sleep 2; polity job logs flaky").stdout, 120, "a success"
    )
    assert [it["output"] for it in answer(db3, "job logs", "flaky")["attempts"]] == ["1\n", "2\n", "3\n"]
    db1.do("mount -t tmpfs -o size=4k tmpfs /var/log/polity-jobs; echo >/var/log/polity-jobs/full")
    assert "No space left" in db1.do("polity job run flaky")
    assert answer(db3, "job logs", "flaky -n 1")["attempts"][0]["state"] == "not_kept"
    on_all(site, "polity job remove flaky")
