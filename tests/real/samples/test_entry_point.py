"""How the container entry point, as process 1, finds its group and treats its application."""

import json

import pytest

from tests.real.hosts.hosts import KEY, wait_for
from tests.real.hosts.machine import ROOT
from tests.real.samples.groups import LIMIT_S, PATIENT, ask, at_once, wait_for_voters, wait_until_left

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
ENTRY_POINT = "/opt/polity/bin/polity-entrypoint"
SEARCHING = "looking for an existing cluster"
GAVE_UP = "found no stable group"
APP = """#!/bin/sh
stop() {
    serf info >/run/info
    echo $1 >>/run/signals
    until [ -e /run/may-exit ]; do sleep 0.1; done
    serf info >/dev/null && pgrep -f 'polity agent' && exit 42
    exit 1
}
for name in TERM INT QUIT; do trap "stop $name" $name; done
trap 'echo HUP >>/run/signals' HUP
(sleep 0 &)
echo yes >/run/started
while :; do sleep 0.1; done
"""


def configure(host, **settings):
    host.install("/etc/serf/node.json", json.dumps({"encrypt_key": KEY, **settings}))


def start(host, variables="", command="/opt/app"):
    configure(host)
    host.install("/opt/app", APP, mode=0o755)
    runtime = f"{variables} unshare --pid --fork --mount-proc {ENTRY_POINT} {command}; echo $? >/run/status"
    host.install("/opt/runtime", runtime)
    host.do("rm -f /run/started /run/status; systemd-run sh /opt/runtime")


def send(host, name):
    host.do(f"kill -s {name} $(pgrep -P $(pgrep -x unshare))")


def wait_for_file(host, name):
    wait_for(lambda: host.read(f"/run/{name}"), LIMIT_S, f"/run/{name} on {host.name}")
    return host.read(f"/run/{name}").strip()


def start_single_voter(host):
    start(host)
    wait_for_file(host, "started")
    host.do("polity found --expect 1 --min-votes 1 --timeout 50; polity elect report")


def count_members(host):
    return host.run("serf members").stdout.count(" alive")


def test_new_containers_that_first_reach_only_each_other_form_no_second_cluster(site_of):
    old, *new = site_of(4).hosts

    def balance(target):
        rule = f"type nat hook output priority -100; ip daddr 10.0.0.99 dnat to {target.address};"
        script = f"nft 'flush ruleset; table ip service {{ chain out {{ {rule} }}; }}'"
        at_once(lambda host: host.do(script), new)

    start_single_voter(old)
    balance(new[0])
    at_once(lambda host: start(host, "SERF_JOIN=10.0.0.99"), new)
    wait_for(lambda: all(count_members(host) == 3 for host in new), LIMIT_S, "the new nodes to meet")
    assert "polity=voter" not in new[0].do("serf members")
    balance(old)
    for host in new:
        wait_for_file(host, "started")
        assert ask(host, "elect report --wait --timeout 50")["holder"] == old.name


def test_a_name_may_appear_late_and_list_mostly_dead_addresses(site_of):
    old, new = site_of(2).hosts
    start_single_voter(old)
    new.install("/etc/nsswitch.conf", "hosts: files\n")
    new.install("/etc/host.conf", "multi on\n")
    start(new, "SERF_JOIN=group")
    wait_for(lambda: SEARCHING in new.log(), LIMIT_S, "the first attempts")
    new.install("/etc/hosts", "".join(f"10.0.0.{number} group\n" for number in (*range(100, 190), 1)))
    wait_for_file(new, "started")
    assert count_members(new) == 2
    assert GAVE_UP not in new.log()


def test_a_container_that_has_a_cluster_does_not_wait_for_its_group(site_of):
    (host,) = site_of(1).hosts
    start_single_voter(host)
    send(host, "KILL")
    wait_for_file(host, "status")
    start(host, "SERF_JOIN=10.0.0.99")
    wait_for_file(host, "started")
    assert SEARCHING not in host.log()


@pytest.mark.release
def test_a_container_that_reaches_nobody_can_be_stopped_and_otherwise_starts_in_the_end(site_of):
    stopped, patient = hosts = site_of(2).hosts
    at_once(lambda host: start(host, "SERF_JOIN=10.0.0.99"), hosts)
    wait_for(lambda: SEARCHING in stopped.log(), LIMIT_S, "the first attempts")
    send(stopped, "TERM")
    assert wait_for_file(stopped, "status") == "0"
    assert not stopped.read("/run/started")
    wait_for_file(patient, "started")
    assert GAVE_UP in patient.log()


def test_the_gate_of_a_first_deployment_waits_for_the_bootstrap(site_of):
    first, *others = site_of(3).hosts
    start(first)
    wait_for_file(first, "started")
    assert first.run("polity voters --ready").returncode == 8
    with first.start(["polity", "voters", "--ready", "--wait", "--timeout", str(LIMIT_S)]) as gate:
        at_once(lambda host: start(host, "SERF_JOIN=10.0.0.1"), others)
        assert "ready: any one node may be lost" in gate.communicate()[0]


def test_no_sample_makes_a_containers_address_depend_on_the_groups_readiness():
    assert "`publishNotReadyAddresses: true`" in (ROOT / "docs/reference/samples.md").read_text()
    assert "Never use it as a container's own" in (ROOT / "docs/guides/autoscaling.md").read_text()
    for name in ("Dockerfile", "compose.yaml", "polity-entrypoint"):
        assert "--ready" not in (ROOT / "docs/samples" / name).read_text()


@pytest.mark.parametrize(
    "name", ["QUIT", *(pytest.param(name, marks=pytest.mark.release) for name in ("TERM", "INT"))]
)
def test_the_application_gets_its_signal_although_the_leave_cannot_finish(site_of, name):
    (host,) = site_of(1).hosts
    start_single_voter(host)
    send(host, "HUP")
    assert wait_for_file(host, "signals") == "HUP"
    wait_for(lambda: "Z" not in host.do("ps -C sleep,app -o state="), LIMIT_S, "the orphan to be reaped")
    send(host, name)
    wait_for(lambda: name in host.read("/run/signals"), LIMIT_S, "the stop signal")
    assert "polity-auto = leaving" in host.read("/run/info")
    assert "needs a spare" not in host.log()
    wait_for(lambda: "the leave is incomplete" in host.log(), LIMIT_S, "the leave to time out")
    host.do("touch /run/may-exit")
    assert wait_for_file(host, "status") == "42"
    assert host.read("/run/signals").split() == ["HUP", name]


@pytest.mark.parametrize(
    "options",
    [
        pytest.param("--service", id="service"),
        pytest.param("--wait", id="lock", marks=pytest.mark.release),
    ],
)
def test_an_application_keeps_its_role_until_it_has_stopped_while_the_vote_moves(site_of, options):
    holder, *others = hosts = site_of(4).hosts
    run = f"polity run web {options} --kill-grace 1 -- /opt/app"
    command = f"sh -c 'until [ -e /run/go ]; do sleep 0.2; done; exec {run}'"
    at_once(lambda host: start(host, f"SERF_JOIN=10.0.0.1 {PATIENT}", command), hosts)
    wait_for_voters(holder, hosts)
    standby = others[0]
    holder.do("touch /run/go")
    wait_for_file(holder, "started")
    standby.do("touch /run/go")
    wait_for(lambda: ask(standby, "who web")["waiting"], LIMIT_S, "the standby")

    send(holder, "TERM")
    assert wait_for_file(holder, "signals") == "TERM"
    wait_for_voters(standby, others)
    assert ask(standby, "who web")["holder"] == holder.name
    holder.do("touch /run/may-exit")
    assert wait_for_file(holder, "status") == "42"
    assert "the leave is incomplete" not in holder.log()
    wait_for_file(standby, "started")
    wait_until_left(standby, [holder])


def test_the_application_has_the_containers_input_and_environment_and_default_signals(site_of):
    (host,) = site_of(1).hosts
    configure(host, rpc_auth="secret")
    host.install("/run/token", "secret\n")
    output = host.do(
        "trap '' HUP QUIT PIPE; echo typed | env -u LANG POLITY_RPC_AUTH_FILE=/run/token LEAVE_TIMEOUT=1 "
        f"{ENTRY_POINT} cat - /proc/self/status /proc/self/environ"
    )
    assert "typed\n" in output
    assert f"SigBlk:\t{0:016}\nSigIgn:\t{0:016}\n" in output
    assert "LEAVE_TIMEOUT=1" in output
    assert "secret" not in output
    assert "LC_CTYPE" not in output


@pytest.mark.release
def test_ctrl_c_in_a_terminal_reaches_only_the_application(site_of):
    (host,) = site_of(1).hosts
    configure(host)
    host.install("/opt/app", APP, mode=0o755)
    keys = "until [ -e /run/started ]; do sleep 0.1; done; printf '\\003'; sleep 3; serf info >/run/later"
    done = host.run(f"({keys}; touch /run/may-exit) | script -qec 'exec {ENTRY_POINT} /opt/app' /dev/null")
    assert done.returncode == 42, done.stdout
    assert host.read("/run/signals") == "INT\n"
    assert "polity-auto = new" in host.read("/run/later")


@pytest.mark.release
@pytest.mark.parametrize("daemon", ["serf", "polity"])
def test_the_container_stops_its_application_and_fails_if_a_daemon_dies(site_of, daemon):
    (host,) = site_of(1).hosts
    start(host)
    wait_for_file(host, "started")
    host.do(f"touch /run/may-exit; kill -s KILL $(pgrep -f '{daemon} [a]gent')")
    assert wait_for_file(host, "status") == "1"
    assert host.read("/run/signals") == "TERM\n"
    assert "Serf or polity has exited" in host.log()


def test_mistakes_fail_at_the_start_with_their_cause(site_of):
    (host,) = site_of(1).hosts
    configure(host, rpc_auth="secret")
    for variable, command, status, cause in (
        ("", "true", 2, "set SERF_RPC_AUTH"),
        ("SERF_RPC_AUTH=wrong", "true", 2, "set SERF_RPC_AUTH"),
        ("POLITY_RPC_AUTH_FILE=/run/none", "true", 2, "cannot read Serf's RPC token"),
        ("LEAVE_TIMEOUT=30s", "true", 2, "LEAVE_TIMEOUT must be a whole number"),
        ("POLITY_EXPECT=2", "true", 2, "must be at least 3"),
        ("", "/opt/none", 127, "/opt/none is not installed"),
    ):
        done = host.run(f"{variable} {ENTRY_POINT} {command}")
        assert done.returncode == status, done.stderr
        assert cause in done.stderr
