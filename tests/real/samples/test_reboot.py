"""The rolling reboot of samples.md on three hosts with nginx, a virtual IP and a job each minute.

`reboot_trials.py` has the cases that take too long for CI.
"""

import json
import re
import time
from collections.abc import Callable, Iterator

import pytest

from tests.real.hosts.fixtures import Sites
from tests.real.hosts.floating import ADDRESS, steady_holder
from tests.real.hosts.hosts import SERF, on_all, set_up, wait_for
from tests.real.hosts.machine import SAMPLES, Host, Site
from tests.real.hosts.services import running
from tests.real.samples import reboots
from tests.real.samples.reboot_work import (
    ALL,
    CHECK,
    SICK_AFTER,
    allow_three_seats,
    install_work,
    is_served,
    turns,
)
from tests.real.samples.reboots import NOTE, Power, drained, wait_until_done, wait_until_said

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]
MAINTENANCE = SAMPLES.parent / "operations/maintenance.md"
BAD_PATCH = "/etc/systemd/system/nginx.service.d/bad.conf"
BROKEN = "/etc/systemd/system/polity-service@nginx.service.d/broken.conf"


@pytest.fixture(scope="module")
def site(new_site: Sites) -> Site:
    made = new_site()
    install_work(made)
    return made


@pytest.fixture(scope="module")
def power(site: Site) -> Iterator[Power]:
    with reboots.powered(site) as made:
        yield made


def waiting(host: Host) -> list[str]:
    return json.loads(host.run("polity who reboot --json").stdout).get("waiting") or []


def patch_badly(site: Site, good: Host, settings: str) -> None:
    for host in site.hosts:
        if host is not good:
            host.install(BAD_PATCH, f"[Service]\n{settings}\n")
            host.do("systemctl daemon-reload")
    good.do("sed -i 's/^GO_WITHIN_S = .*/GO_WITHIN_S = 10/' /usr/local/bin/polity-reboot")


def wait_until_halted(site: Site, host: Host) -> None:
    """The host must end undrained, and with its seat."""
    wait_for(
        lambda: host.property("reboot-in-turn", "ActiveState") == "failed",
        120,
        "the reboot to halt",
        seen=lambda: reboots.logs(site),
    )
    assert (drained(host), host.do("polity who -q reboot").strip()) == ({}, host.name)


def test_three_seats_and_a_dead_voter_never_cost_the_quorum(site_of: Callable[[int], Site]) -> None:
    site = site_of(3)
    set_up(site)
    reboots.install(site)
    allow_three_seats(site)
    db1, db2, db3 = site.hosts
    with reboots.powered(site) as power:
        site.pull_plug(db3)
        for host in (db1, db2):
            host.do("systemctl start --no-block reboot-in-turn")
            wait_until_said(
                site, "too few other voters are available for a quorum, db3 does not answer", host
            )
        assert (power.rebooted, drained(db1)) == ([], {})
        site.plug_in(db3)
        db3.do("systemctl start --no-block reboot-in-turn")
        wait_until_done(site, power, ALL)
        assert (turns(site), power.most_down) == (ALL, 1)


def test_one_command_reboots_all_nodes_while_services_and_jobs_continue(site: Site, power: Power) -> None:
    steady_holder(site, "web")
    wait_for(lambda: is_served(site), 30, "nginx to answer")
    wait_for(lambda: time.time() % 60 > 30, 60, "a slot to be near")
    first_minute = int(time.time()) // 60 + 1
    assert site["db2"].do(f"{SERF} query reboot").count("waits for its turn") == 3
    wait_until_done(site, power, ALL)
    assert (drained(site["db1"]), power.most_down) == ({}, 1)
    steady_holder(site, "web")
    wait_for(lambda: is_served(site), 30, "nginx to answer")

    tenures = json.loads(site["db1"].do("polity log web --json"))["tenures"]
    assert any("rolling-reboot" in it["reason"] for it in tenures)
    assert not any(it["taken_over"] for it in tenures), "the role had to wait for the end of a lease"

    ticks = site.shared / "ticks"
    minutes = [time.gmtime(60 * it) for it in range(first_minute, int(time.time()) // 60 + 1)]
    slots = [time.strftime("%Y-%m-%dT%H:%M", it) for it in minutes]
    print("slots:", slots)
    ticks.touch()
    wait_for(lambda: all(it in ticks.read_text() for it in slots), 60, f"{slots}", seen=ticks.read_text)
    assert [ticks.read_text().count(it) for it in slots] == [1] * len(slots)


def test_the_reboots_halt_at_an_unhealthy_node_and_keep_an_operators_drain(site: Site, power: Power) -> None:
    db1, db2 = site["db1"], site["db2"]
    steady_holder(site, "web")
    db1.install(BROKEN, "[Unit]\nConditionPathExists=/nowhere\n")
    db1.install(CHECK, SICK_AFTER, mode=0o755)
    db1.do("systemctl start --no-block reboot-in-turn")
    wait_until_said(
        site, f"for web: no standby process is running; {CHECK} exited with status 1: no disk", db1
    )
    assert db1.run("systemctl start reboot-in-turn").returncode
    assert "is not finished" in db1.log()
    assert drained(db2) == {"db1": "rolling-reboot"}

    db2.do("systemctl start --no-block reboot-in-turn")
    wait_for(lambda: waiting(db2) == ["db2"], 60, "db2 to wait")
    db1.do(f"rm {BROKEN}; systemctl daemon-reload; systemctl start polity-service@nginx")
    wait_until_said(site, f"the reboots wait for db1: {CHECK} exited", db1)
    assert power.rebooted == ["db1"]
    db2.do("polity-reboot cancel")

    db2.run("polity drain db1 --timeout 5")  # inherits the reason
    db1.do(f"rm {CHECK}")
    wait_until_done(site, power, ["db1"])
    assert list(drained(db2)) == ["db1"]
    db2.do("polity undrain db1")


def test_a_skipped_node_gets_no_work_and_the_next_one_reboots(site: Site, power: Power) -> None:
    broken = steady_holder(site, "web")
    broken.install(CHECK, SICK_AFTER, mode=0o755)
    broken.do("systemctl start --no-block reboot-in-turn")
    wait_until_said(site, f"the reboots wait for {broken.name}: {CHECK} exited", broken)
    holder = running(site, "nginx", not_on=broken)
    holder.do("systemctl start --no-block reboot-in-turn")
    wait_for(lambda: waiting(holder) == [holder.name], 60, "the next node to wait")

    (skip,) = re.findall(r"(?m)^# (.* polity-reboot cancel)$", MAINTENANCE.read_text())
    broken.do(skip)
    wait_until_done(site, power, sorted([broken.name, holder.name]))
    (service,) = reboots.work(holder)["services"]
    assert (service["standbys"], drained(holder)) == ([holder.name], {})
    assert broken.name not in service["holders"]
    broken.do(f"rm {CHECK}; systemctl start polity-service@nginx")


def test_a_drain_of_somebody_else_stays_and_a_failed_drain_is_undone(site: Site, power: Power) -> None:
    holder = steady_holder(site, "web")
    host = next(it for it in site.hosts if it is not holder)
    holder.do("polity elect reboot")
    host.do("systemctl start --no-block reboot-in-turn")
    wait_for(lambda: waiting(holder) == [host.name], 60, "the host to wait")
    said = len(host.log())
    host.do("polity drain --reason 'new disk'")
    holder.do("polity resign reboot")
    wait_for(lambda: "is drained" in host.log()[said:], 60, "the host to stand back")
    assert drained(holder) == {host.name: "new disk"}
    assert "somebody else has drained" in host.run("polity-reboot go").stderr

    holder.do(f"polity elect reboot; polity undrain {host.name}")
    host.do("polity elect fixed")  # a drain refuses such a role
    holder.do("polity resign reboot")
    wait_until_halted(site, host)
    assert "holds elected roles, which do not move automatically: fixed" in host.log()
    done = host.run("polity-reboot finish 600")
    assert (done.returncode, "`polity-reboot cancel`" in done.stderr) == (1, True)
    host.do("polity-reboot finish; polity-reboot cancel; polity resign fixed")

    host.do("polity-reboot prepare; polity drain --reason rolling-reboot")  # as the playbook does
    assert host.run("systemctl start reboot-in-turn").returncode
    assert (power.rebooted, drained(holder)) == ([], {host.name: "rolling-reboot"})
    host.do("polity-reboot cancel")


def test_the_operators_check_notices_a_successor_that_hangs(site: Site, power: Power) -> None:
    good = steady_holder(site, "web")
    patch_badly(site, good, "Type=simple\nPIDFile=\nExecStart=\nExecStart=sleep infinity\nExecStop=")
    good.install(CHECK, f"#!/bin/sh\nsocat -u /dev/null TCP:{ADDRESS}:80,connect-timeout=1\n", mode=0o755)
    good.do("systemctl start --no-block reboot-in-turn")
    wait_until_halted(site, good)
    assert (power.rebooted, "socat" in good.log()) == ([], True)
    on_all(site, f"rm -f {BAD_PATCH} {CHECK}; systemctl daemon-reload")
    good.do("polity-reboot cancel; polity recall web")
    wait_for(lambda: is_served(site), 90, "nginx to answer again")


def test_the_last_node_on_which_a_service_starts_does_not_reboot(site: Site, power: Power) -> None:
    """The service is paused when the node joins the queue."""
    steady_holder(site, "web")
    site["db1"].do("polity run reboot -- true; polity pause reboot; polity pause web")
    on_all(site, "systemctl start --no-block reboot-in-turn")
    wait_for(lambda: all(host.read(NOTE) for host in site.hosts), 60, "the notes")
    site["db1"].do("polity resume web")
    good = steady_holder(site, "web")
    for host in site.hosts:
        if host is not good:
            host.do("polity-reboot cancel")
    patch_badly(site, good, "ExecStartPre=false")
    good.do("polity resume reboot")
    wait_until_halted(site, good)
    wait_for(lambda: is_served(site), 90, "nginx to answer again")
    assert (power.rebooted, "the reboots halt until" in good.log()) == ([], True)
