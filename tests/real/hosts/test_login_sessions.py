"""Services whose processes a real logind moves into login sessions."""

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.machine import Site, obstacle
from tests.support.needs import demand

pytestmark = pytest.mark.slow

LOGIND = """
cd /etc/systemd/system
cp /lib/systemd/system/dbus.service /lib/systemd/system/dbus.socket .
printf '[Service]\\nType=oneshot\\nRemainAfterExit=yes\\nExecStart=true\\n' >user@.service
cp user@.service user-runtime-dir@.service
printf '[Service]\\nBusName=org.freedesktop.login1\\nExecStart=/lib/systemd/systemd-logind\\n' >logind.service
printf '%s required pam_permit.so\\n' auth account >/etc/pam.d/app
echo 'session required pam_systemd.so' >>/etc/pam.d/app
cp /etc/pam.d/app /etc/pam.d/su-l
useradd --home-dir /tmp --shell /bin/sh app
systemctl daemon-reload
systemctl start dbus
systemctl start logind
"""
# Each worker ignores TERM, and has neither its parent nor its environment.
WORKER = """#!/bin/sh
trap '' TERM
setsid --fork env -i flock --shared --no-fork /tmp/$1.lock sleep infinity
while flock --nonblock /tmp/$1.lock true; do sleep 0.1; done
"""
DAEMON = "Type=forking\nRemainAfterExit=yes\nGuessMainPID=no\n"
UNITS = {
    "pam": "User=app\nPAMName=app\nExecStart=sh -c 'worker pam; exec sleep infinity'",
    "script": f"{DAEMON}ExecStart=su - app -c 'worker script'",
    "other": f"{DAEMON}ExecStart=su - app -c 'worker other'",
    # Like a terminal in a browser, this passes its environment on to a person.
    "terminal": "ExecStart=sh -c 'person; exec sleep infinity'",
}
PERSON = """#!/bin/sh
script --quiet --command "su - app -c 'nohup worker person'" /dev/null
"""


@pytest.fixture(scope="module")
def host():
    demand(obstacle())
    with Site(1) as site:
        host = site["db1"]
        host.install("/usr/local/bin/worker", WORKER, mode=0o755)
        host.install("/usr/local/bin/person", PERSON, mode=0o755)
        for name, settings in UNITS.items():
            host.install(f"/etc/systemd/system/{name}.service", f"[Service]\n{settings}\n")
        host.do(f"chmod 1777 /tmp\n{LOGIND}")
        host.do("systemctl start other")
        set_up(site, "--expect=1")
        yield host


def workers(host, name):
    found = host.run(f"find /proc/[0-9]*/fd -lname /tmp/{name}.lock").stdout
    pids = {path.split("/")[2] for path in found.split()}
    return {pid for pid in pids if host.read(f"/proc/{pid}/comm") == "sleep\n"}


def await_workers(host, *names):
    wait_for(lambda: all(workers(host, name) for name in names), 60, f"{names}", seen=host.log)


def kill_supervisor(host, name):
    """Leaves the stop to the last resort, without a next supervisor."""
    unit = f"polity-service@{name}.service"
    host.install(f"/etc/systemd/system/{unit}.d/once.conf", "[Service]\nRestart=no\n")
    host.do(f"systemctl daemon-reload; systemctl kill --kill-who=main --signal=KILL {unit}")
    wait_for(lambda: host.property(unit, "ActiveState") == "failed", 60, "the last resort", seen=host.log)


def test_a_daemon_of_unproven_origin_is_refused_and_left_alone(host):
    refused = host.run("polity service add other")
    assert refused.returncode
    assert "login session" in refused.stderr
    assert "setpriv" in refused.stderr
    assert workers(host, "other")


def test_a_followers_daemon_is_refused_too(host):
    bound = "[Unit]\nBindsTo=front.service\nAfter=front.service\n"
    settings = f"{DAEMON}ExecStart=su - app -c 'worker follower'"
    host.install("/etc/systemd/system/front.service", "[Service]\nExecStart=sleep infinity\n")
    host.install("/etc/systemd/system/follower.service", f"{bound}[Service]\n{settings}\n")
    host.do("systemctl start follower")
    assert "list follower.service in `polity service add`" in host.run("polity service add front").stderr


def test_login_sessions_are_monitored_and_stopped_with_their_services(host):
    host.do("systemctl start pam")
    await_workers(host, "pam")
    adopted = workers(host, "pam")
    assert "/session-" in host.read(f"/proc/{min(adopted)}/cgroup")
    host.do("polity service add pam terminal script --restarts 3 --stop-timeout 1")
    await_workers(host, "script", "person")
    wait_for(lambda: host.run("polity status").returncode == 0, 60, "a green status", seen=host.log)
    assert workers(host, "pam") == adopted
    assert "no process left" not in host.log()

    (daemon,) = workers(host, "script")
    host.do(f"kill -9 {daemon}")
    wait_for(lambda: workers(host, "script") - {daemon}, 60, "the restart", seen=host.log)

    earlier = workers(host, "pam")
    host.do("systemctl restart pam")
    assert not earlier & workers(host, "pam")
    await_workers(host, "pam")

    kill_supervisor(host, "script")
    wait_for(lambda: not workers(host, "pam") | workers(host, "script"), 30, "the workers to end")
    assert workers(host, "person")

    host.do("systemctl start polity-service@script")
    await_workers(host, "pam", "script")
    host.do("polity pause script")
    assert not workers(host, "pam") | workers(host, "script")
    assert workers(host, "person")
    assert workers(host, "other")


@pytest.mark.release
def test_the_last_resort_kill_stops_a_marked_session_but_not_a_stop_command(host):
    stop = "touch /tmp/stopping; until test -e /tmp/go; do sleep 0.2; done; touch /tmp/stopped"
    marked = UNITS["pam"].replace("worker pam", "worker marked")
    slow = f"{DAEMON}ExecStart=su - app -c 'worker slow'\nExecStop=su - app -c '{stop}'"
    host.install("/etc/systemd/system/marked.service", f"[Service]\n{marked}\n")
    host.install("/etc/systemd/system/slow.service", f"[Service]\n{slow}\n")
    host.do("polity service add marked slow --lease 30")
    await_workers(host, "marked", "slow")
    kill_supervisor(host, "slow")
    wait_for(lambda: not workers(host, "marked") | workers(host, "slow"), 30, "the workers to end")
    host.do("test -e /tmp/stopping; touch /tmp/go")
    wait_for(lambda: host.run("test -e /tmp/stopped").returncode == 0, 30, "the stop command")


@pytest.mark.release
def test_a_daemon_that_lost_its_marker_shows_in_the_status_and_is_not_treated_as_a_crash(host):
    settings = f"{DAEMON}ExecStart=env -i su - app -c 'worker bare'"
    host.install("/etc/systemd/system/bare.service", f"[Service]\n{settings}\n")
    host.do("polity service add bare; systemctl daemon-reload")
    wait_for(
        lambda: "bare is not protected against split brain" in host.run("polity status").stdout,
        60,
        "the error",
    )
    assert "no process left" not in host.do("polity log bare")
