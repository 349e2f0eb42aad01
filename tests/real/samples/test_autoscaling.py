"""The container entry point and the unit for instances, unchanged, on hosts with Serf and systemd."""

import json

import pytest

from tests.real.hosts.hosts import KEY, wait_for
from tests.real.hosts.page import installation
from tests.real.samples.groups import (
    LIMIT_S,
    PATIENT,
    Container,
    Instance,
    ask,
    at_once,
    wait_for_voters,
    wait_until_left,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
both_samples = pytest.mark.parametrize("sample", [Container, Instance])


@both_samples
@pytest.mark.parametrize(
    "variables",
    [
        pytest.param([PATIENT], id="patient"),
        pytest.param([], id="defaults", marks=[pytest.mark.release, pytest.mark.alone]),
    ],
)
def test_five_nodes_stop_at_once_beside_three_new_ones(site_of, sample, variables):
    hosts = site_of(8).hosts
    old, new = hosts[:5], hosts[5:]
    at_once(lambda host: sample.start(host, *variables), old)
    wait_for_voters(old[0], old)
    old[0].do("polity elect report; polity transfer report --to db2 --reason 'before the refresh'")
    before = ask(old[0], "who report")
    at_once(sample.start, new)
    wait_for_voters(old[0], old, spares=new)

    at_once(sample.stop, old)
    wait_until_left(new[0], old)
    wait_for_voters(new[0], new)
    won = ask(new[0], "elect report")
    assert (won["holder"], won["term"]) == ("db6", before["term"] + 2)
    log = new[1].do("polity log report")
    assert all(word in log for word in ("db1", "db2", "before the refresh")), log
    assert ask(new[2], "status")["work"]["headline"] == "No service or job is known"


@both_samples
@pytest.mark.release
@pytest.mark.alone
def test_a_node_waits_for_its_job_and_then_stops_although_its_vote_cannot_move(site_of, sample):
    db1, _, db3 = hosts = site_of(3).hosts
    at_once(lambda host: sample.start(host, f"POLITY_ZONE=zone-{host.name}"), hosts)
    wait_for_voters(db1, hosts)
    assert "zone-db3" in db1.do("polity voters")
    job = "echo started >/run/job; sleep 18; serf members && echo finished >/run/job"
    db3.do(f"systemd-run -p DefaultDependencies=no polity run backup -- sh -c '{job}'")
    wait_for(lambda: db3.read("/run/job"), LIMIT_S, "the job to start")
    sample.stop(db3)
    assert db3.read("/run/job") == "finished\n"
    assert "needs a spare" in db3.log()
    wait_until_left(db1, [db3])


@pytest.mark.release
def test_a_container_gives_up_its_vote_although_its_service_has_no_standby(site_of):
    *others, db4 = hosts = site_of(4).hosts
    at_once(Container.start, others)
    wait_for_voters(others[0], others)
    Container.start(
        db4, PATIENT, command="polity run web --service -- sh -c 'echo up >/run/web; exec sleep 600'"
    )
    wait_for_voters(db4, hosts)
    wait_for(lambda: db4.read("/run/web"), LIMIT_S, "the service to start")
    Container.stop(db4)
    assert "the leave is incomplete" not in db4.log()
    assert ask(others[0], "voters")["population"] == 3


@pytest.mark.release
def test_the_entry_point_stops_serf_and_exits_with_the_status_of_its_command(site_of):
    (host,) = site_of(1).hosts
    assert "no Serf configuration" in host.run("docs/samples/polity-entrypoint").stderr
    host.install("/etc/serf/node.json", json.dumps({"encrypt_key": KEY}))
    assert host.run("docs/samples/polity-entrypoint sh -c 'exit 42'").returncode == 42
    assert host.run("serf members").returncode != 0


@pytest.mark.release
def test_an_instance_keeps_its_role_when_the_agent_restarts_or_crashes(site_of):
    db1, *_ = hosts = site_of(3).hosts
    at_once(Instance.start, hosts)
    wait_for_voters(db1, hosts)
    db1.do("polity elect report; systemctl restart polity; systemctl kill -s KILL polity")
    wait_for(lambda: db1.property("polity", "NRestarts") == "1", LIMIT_S, "the agent to restart")
    assert ask(hosts[1], "who report")["holder"] == "db1"


@pytest.mark.release
def test_an_instance_tries_again_after_a_refusal(site_of):
    db1, *_, db4 = hosts = site_of(4).hosts
    at_once(lambda host: Instance.start(host, PATIENT), hosts)
    wait_for_voters(db1, hosts)
    db4.do("systemd-run -u web polity run web --service -- sh -c 'echo up >/run/web; exec sleep 600'")
    wait_for(lambda: db4.read("/run/web"), LIMIT_S, "the service to start")
    db4.do("systemctl stop --no-block polity")
    wait_for(lambda: "web has no standby" in db4.log(), LIMIT_S, "the refusal")
    db4.do("systemctl stop web polity", timeout_s=LIMIT_S)
    assert ask(db1, "voters")["population"] == 3


def start_serf_as_debian_does(host):
    host.do("systemctl start serf; until serf info; do sleep 0.2; done")


def test_an_instance_restarts_serf_only_at_its_first_setup(site_of):
    (host,) = site_of(1).hosts
    start_serf_as_debian_does(host)
    Instance.start(host)
    assert "encrypted = true" in host.do("serf info")
    assert "unencrypted" not in host.log()
    serf = host.property("serf", "MainPID")
    Instance.start(host)
    assert host.property("serf", "MainPID") == serf


def test_an_instance_does_not_start_with_a_timeout_that_would_break_its_leave(site_of):
    (host,) = site_of(1).hosts
    host.install("/etc/default/polity", "LEAVE_TIMEOUT=30s\n")
    assert host.run(installation("Containers and instances")).returncode != 0
    assert "LEAVE_TIMEOUT must be a whole number without a unit, not 30s" in host.log()


def test_the_agent_warns_about_an_unused_key_and_a_zone_that_is_an_option(site_of):
    (host,) = site_of(1).hosts
    start_serf_as_debian_does(host)
    host.do("systemd-run -u first -p Type=notify polity agent --zone eu-1; systemctl stop first")
    assert "unencrypted" not in host.log()
    assert "looks like an option" not in host.log()

    host.install("/etc/serf/node.json", json.dumps({"encrypt_key": KEY}))
    host.do("systemd-run -p Type=notify polity agent --zone $EMPTY --vote")
    assert "Serf runs unencrypted although /etc/serf/node.json configures a key" in host.log()
    assert "the zone is --vote, which looks like an option" in host.log()
    assert KEY not in host.log()
