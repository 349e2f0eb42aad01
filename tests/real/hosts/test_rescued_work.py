"""Each kind of work resumes after a rescue, with only the commands that the rescue has printed.

db1 to db3 are the voters, of which db1 survives. db4 is a spare, and db5 starts during the outage. Each row
has a role of its own, which is in use on db1 or db2 when the quorum ends, and must then move to db4.
"""

import json
import shlex
import sys
from typing import NamedTuple

import pytest

from polity_cli.core.consensus.rescue import TERM_JUMP
from tests.real.hosts.hosts import wait_for
from tests.real.samples.groups import Instance, ask, at_once, wait_for_voters

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
LIMIT_S = 180
RESCUE = "voters rescue --i-know-that-decisions-may-be-lost"

WORK = """#!/bin/sh
exec 9>>/run/shared/$1.log
flock -n 9 || echo overlap >&9
hostname >&9
[ "$2" != until-outage ] || { until [ -e /run/shared/outage ]; do sleep 0.2; done; exit 0; }
exec sleep ${2:-infinity}
"""
BLOCK = """
import subprocess, sys, time, polity_cli
with polity_cli.Polity() as polity, polity.hold(sys.argv[1], lease_s=20) as held:
    work = subprocess.Popen(["/run/shared/work", sys.argv[1]])
    try:
        while True:
            held.check()
            time.sleep(0.2)
    finally:
        work.kill()
"""


class WorkKind(NamedTuple):
    """The commands for the first node, for db4 before the outage, and for db4 after the rescue."""

    first: str
    standby: str = ""
    later: str = ""


def _run(options="", duration=""):
    return f"polity run ROLE --lease 20 {options} -- /run/shared/work ROLE {duration}"


def _detached(command):
    return f"systemd-run -u ROLE -E PATH -E PYTHONPATH sh -c {shlex.quote('exec ' + command)}"


_ELECT = "polity elect ROLE && /run/shared/work ROLE 0"
_BLOCK = _detached(f"{sys.executable} /run/shared/block.py ROLE")
_SERVICE = "polity service add ROLE --lease 20 --timeout 90"
_NEXT_SLOT = _run("--slot-id 2 --wait", "0")
KINDS = {
    "election": WorkKind(_ELECT, later=_ELECT),
    "lock": WorkKind(_detached(_run()), later=_run("--wait-for 150", "0")),
    "waiter": WorkKind(_detached(_run("--wait")), _detached(_run("--wait"))),
    "block": WorkKind(_BLOCK, _BLOCK),
    "service": WorkKind(_SERVICE, _SERVICE),
    "finished-job": WorkKind(_run("--slot-id 1", "0"), later=_NEXT_SLOT),
    "running-job": WorkKind(_detached(_run("--slot-id 1", "until-outage")), later=_NEXT_SLOT),
}
ROWS = {f"{name}-{place}": (kind, place) for name, kind in KINDS.items() for place in ("db1", "db2")}
ROWS["pinned-db2"] = WorkKind(f"{_SERVICE} && polity pin ROLE", _SERVICE), "db2"


def starts(site, role):
    log = site.shared / f"{role}.log"
    return log.read_text().split() if log.exists() else []


def wait_for_starts(site, count):
    def behind():
        return [role for role in ROWS if len(starts(site, role)) < count]

    wait_for(lambda: not behind(), LIMIT_S, f"start {count} of each role", seen=lambda: str(behind()))


def start_work(site):
    (site.shared / "work").write_text(WORK)
    (site.shared / "work").chmod(0o755)
    (site.shared / "block.py").write_text(BLOCK)
    for host in site.hosts:
        host.install("/etc/polity/polity.toml", "[voters]\nmax_voters = 3\n")
        for unit in ("service-db1", "service-db2", "pinned-db2"):
            host.install(f"/etc/systemd/system/{unit}.service", "[Service]\nExecStart=/run/shared/work %N\n")
    voters, spare = site.hosts[:3], site["db4"]
    at_once(Instance.start, voters)
    wait_for_voters(voters[0], voters)
    Instance.start(spare)
    wait_for_voters(voters[0], voters, [spare])

    for role, (kind, place) in ROWS.items():
        site[place].do(kind.first.replace("ROLE", role), timeout_s=LIMIT_S)
    wait_for_starts(site, 1)
    for role, (kind, _) in ROWS.items():
        if kind.standby:
            spare.do(kind.standby.replace("ROLE", role), timeout_s=LIMIT_S)


def check_jobs(host):
    expected = {role: "done" for role in ROWS if "job" in role} | {"running-job-db2": "cut_off"}

    def states():
        return {job["role"]: job["state"] for job in (ask(host, "status").get("work") or {}).get("jobs", ())}

    wait_for(lambda: states() == expected, LIMIT_S, "the jobs' results", seen=lambda: str(states()))
    for role, state in expected.items():
        again = host.run(_run("--slot-id 1", "0").replace("ROLE", role))
        assert ("interrupted" in again.stderr) == (state == "cut_off"), again
    assert ask(host, "log finished-job-db2")["missing"] == []


@pytest.mark.parametrize(
    "rescuer",
    [
        pytest.param("db1", id="voter", marks=pytest.mark.release),
        pytest.param("db4", id="spare"),
        pytest.param("db5", id="new", marks=pytest.mark.release),
    ],
)
def test_all_work_resumes_after_a_rescue(site_of, rescuer):
    site = site_of(5)
    survivor, *lost, spare, new = site.hosts
    start_work(site)
    for host in lost:
        site.pull_plug(host)
    (site.shared / "outage").touch()
    Instance.start(new)
    wait_for(lambda: RESCUE in site[rescuer].run("polity status").stderr, LIMIT_S, "the advice")
    if rescuer == "db1":  # the other rescues overtake the end of the survivor's work
        wait_for(
            lambda: "waits for the voters" in survivor.property("polity-service@service-db1", "StatusText"),
            LIMIT_S,
            "the service to stop",
        )

    pending = json.loads(site[rescuer].do(f"polity {RESCUE} --json", timeout_s=LIMIT_S))["pending"]
    taken_over = "lock-db2", "waiter-db2", "block-db2"  # these need no recall, which the rescue cannot know
    assert {step["role"]: step["kind"] for step in pending if step["role"]} == {
        "service-db2": "blocked",
        "pinned-db2": "blocked",
        "election-db2": "lost_holder",
        "running-job-db2": "interrupted",
        **dict.fromkeys(taken_over, "lost_holder"),
    }
    wait_for_voters(spare, [survivor, spare, new])
    wait_for(lambda: ask(spare, "who lock-db1")["outcome"] == "vacant", LIMIT_S, "db1 to release its lock")
    check_jobs(spare)
    assert starts(site, "service-db2") == ["db2"]

    for step in pending:
        if step["command"] and step["role"] not in taken_over:
            spare.do(step["command"] + " --yes" * (step["kind"] == "blocked"))
    for role, (kind, _) in ROWS.items():
        if kind.later:
            host = survivor if role == "election-db1" else spare
            host.do(kind.later.replace("ROLE", role), timeout_s=LIMIT_S)
    wait_for_starts(site, 2)
    for role, (_, place) in ROWS.items():
        successors = {"election-db1": ["db1"], "service-db1": ["db1", "db4"]}.get(role, ["db4"])
        assert starts(site, role) in [[place, successor] for successor in successors], role
    assert min(row["term"] for row in ask(spare, "roles")["roles"]) > TERM_JUMP
    assert spare.property("polity-service@service-db2", "NRestarts") == "0"
