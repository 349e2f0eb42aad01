"""Commands that change a host are killed before each step in turn, and then repeated."""

import json
import sys
from itertools import count

import pytest

from tests.real.hosts.hosts import install_unit

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]
KILLED = 99
DYING = f"""
import os, runpy, sys
left = int(sys.argv.pop(1))
def count(event, args):
    global left
    is_file = event in ("os.rename", "os.remove") and str(args[0]).startswith(("/etc", "/var/lib/serf"))
    if is_file or (event == "subprocess.Popen" and "systemctl" in args[1] and "show" not in args[1]):
        if not left:
            os._exit({KILLED})
        left -= 1
sys.addaudithook(count)
runpy.run_module("polity_cli", run_name="__main__")
"""


def is_killed(host, steps, line):
    """Let the command change so many files or units, and return whether it had more to do."""
    host.install("/run/dying.py", DYING)
    done = host.run(f"{sys.executable} /run/dying.py {steps} {line}")
    assert done.returncode in (0, KILLED), done
    return done.returncode == KILLED


def finish_step_by_step(host, line):
    """Kill each try after one change. A few steps are taken anew each time, so later tries get more."""
    for steps in [1] * 12 + [2, 3, 4, 5, 1000]:
        if not is_killed(host, steps, line):
            return


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    install_unit(made)
    db1, *others = made.hosts
    finish_step_by_step(db1, "init --expect 1")
    db1.do("cp /var/lib/serf/keyring /run/shared/key")
    for host in others:
        finish_step_by_step(host, f"join {db1.address} --key-file /run/shared/key")
    return made


def test_init_and_join_can_be_repeated_after_a_kill_at_any_step(site):
    for host in site.hosts:
        assert "3 of 3" in host.do("polity status")
        host.do("systemctl is-enabled serf; systemctl is-enabled polity; ! ls /etc/serf/*.founding")


def test_job_add_and_remove_can_be_repeated_after_a_kill_at_any_step(site):
    db1 = site["db1"]
    add = "job add nightly --at @yearly -- true"
    for steps in count(1):
        is_killed(db1, steps, add)
        db1.do(f"polity {add}; systemctl is-active polity-job@nightly.timer; polity job run nightly")
        was_killed = is_killed(db1, steps, "job remove nightly")
        db1.do("polity job remove nightly")
        assert json.loads(db1.do("polity status --json"))["work"]["jobs"] == []
        assert db1.do("find /etc/systemd/system -name '*nightly*'") == ""
        if not was_killed:
            break
