"""Rolling reboots that take too long for CI: `scripts/test --release tests/real/samples/reboot_trials.py`."""

import json
import subprocess
import sys
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

import pytest

from tests.real.hosts.floating import steady_holder
from tests.real.hosts.hosts import SERF, set_up, wait_for
from tests.real.hosts.machine import SAMPLES, Site
from tests.real.netns.namespace import ENV
from tests.real.samples.reboot_work import (
    ALL,
    CHECK,
    SICK_AFTER,
    allow_three_seats,
    install_web,
    install_work,
    is_served,
    turns,
)
from tests.real.samples.reboots import NOTE, drained, meanwhile, powered, wait_until_done

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]
# Ansible has no connection type for namespaces, and refuses to reboot through a local one.
SSH = """#!/bin/bash
pid=$(head -n 1 "{cgroups}${{@: -2:1}}/init.scope/cgroup.procs") || exit 255
exec nsenter --target=$pid --mount --pid --net --uts --ipc --cgroup --wd=/ -- \\
    env -i HOME=/run PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "${{@: -1}}"
"""


def play(site: Site, **variables: object) -> subprocess.CompletedProcess[str]:
    ssh = site.shared / "ssh"
    ssh.write_text(SSH.format(cgroups=site["db1"].cgroup.removesuffix("db1")))
    ssh.chmod(0o755)
    return subprocess.run(
        [
            Path(sys.executable).parent / "ansible-playbook",
            f"--inventory={SAMPLES / 'inventory.yml'}",
            "--extra-vars=ansible_python_interpreter=/opt/polity/bin/python",
            f"--extra-vars={json.dumps(variables)}",
            SAMPLES / "reboot.yml",
        ],
        env={
            **{name: value for name, value in ENV.items() if not name.startswith("ANSIBLE_")},
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_HOME": f"{site.shared}/ansible",
            "ANSIBLE_PIPELINING": "1",
            "ANSIBLE_SSH_ARGS": "-C",
            "ANSIBLE_SSH_EXECUTABLE": str(ssh),
            "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
            "ANSIBLE_SSH_USETTY": "0",
        },
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=300,
    )


def test_a_client_is_served_after_all_reboots(site_of: Callable[[int], Site]) -> None:
    """With `-s -n0` on an idle machine, this measures how long the client waits."""
    site = site_of(3)
    install_work(site)
    steady_holder(site, "web")
    wait_for(lambda: is_served(site), 30, "nginx to answer")
    with powered(site) as power:
        served_s = [time.monotonic()]
        with meanwhile(lambda: is_served(site) and served_s.append(time.monotonic()), 0.1):
            site["db2"].do(f"{SERF} query reboot")
            wait_until_done(site, power, ALL)
        served_s.append(time.monotonic())  # an outage at the end counts too
    holder = steady_holder(site, "web")
    began, ready = (
        int(holder.property("nginx", f"{it}TimestampMonotonic")) for it in ("InactiveExit", "ActiveEnter")
    )
    start_s = (ready - began) / 1e6
    waits_s = sorted(later - earlier for earlier, later in pairwise(served_s))
    print(f"nginx's own start: {start_s:.2f} s; the longest waits:", [round(it, 2) for it in waits_s[-5:]])
    wait_for(lambda: is_served(site), 30, "nginx to answer")


def test_three_nodes_with_three_seats_and_a_service_reboot_in_turn(site_of: Callable[[int], Site]) -> None:
    site = site_of(3)
    install_work(site)
    allow_three_seats(site)
    steady_holder(site, "web")
    with powered(site) as power:
        assert site["db2"].do(f"{SERF} query reboot").count("waits for its turn") == 3
        wait_until_done(site, power, ALL)
        assert (turns(site), power.most_down) == (ALL, 1)


def test_the_playbook_reboots_all_nodes(site_of: Callable[[int], Site]) -> None:
    site = site_of(3)
    set_up(site)
    install_web(site)
    steady_holder(site, "web")
    with powered(site) as power:
        done = play(site)
        assert done.returncode == 0, done.stdout
        wait_until_done(site, power, ALL)
        assert (drained(site["db1"]), power.most_down) == ({}, 1)


def test_the_playbook_halts_at_an_unresponsive_voter_and_at_an_unhealthy_node(
    site_of: Callable[[int], Site],
) -> None:
    site = site_of(3)
    set_up(site)
    db1, db2, db3 = site.hosts
    with powered(site) as power:
        db3.do("systemctl stop polity")
        done = play(site, drained_within_s=5)
        assert (done.returncode, "db3 does not answer" in done.stdout) == (2, True), done.stdout
        assert (power.rebooted, db1.read(NOTE), db1.run("polity who reboot").returncode) == ([], "", 4)
        db3.do("systemctl start polity")

        db1.do("polity-reboot prepare; polity elect reboot")  # as after a halt in `go`
        done = play(site)
        assert (done.returncode, "`polity-reboot cancel`" in done.stdout) == (2, True), done.stdout
        db1.do("polity-reboot cancel")

        db1.install(CHECK, SICK_AFTER, mode=0o755)
        done = play(site, well_within_s=20)
        assert (done.returncode, "no disk" in done.stdout) == (2, True), done.stdout
        assert (power.rebooted, drained(db2)) == (["db1"], {"db1": "rolling-reboot"})
        db1.do(f"rm {CHECK}; polity-reboot finish 30")
        assert drained(db2) == {}
