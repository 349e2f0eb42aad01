"""`polity service add` with systemd: it reports what it has observed, and rolls back a change that fails."""

import os
import signal

import pytest

from polity_cli.system import processes
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import SLEEPS, UNITS, active, answer, install, pid, wait_for_problem
from tests.support.releases import V0_3_0, exported

pytestmark = pytest.mark.slow
DIES = "[Service]\nExecStart=sh -c 'sleep 1; exit 1'\n"
GIVEN_CODE = "until test -s /run/%N.code; do sleep 0.2; done; exit `cat /run/%N.code`"
WAITS = f"{SLEEPS}ExecStartPre=sh -c '{GIVEN_CODE}'\n"


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    install(made, "dies.service", DIES)
    return made


@pytest.fixture
def db1(site):
    return site["db1"]


@pytest.fixture
def name(site, request):
    """The name of a unit that works. Its service is removed after the test."""
    unit = f"db{request.function.__code__.co_firstlineno}"
    install(site, f"{unit}.service", SLEEPS)
    yield unit
    for host in (site["db2"], site["db1"]):
        host.do(f"polity service remove {unit}")


def state(host, name):
    """Returns what a rollback must preserve: the definition, the term and the process."""
    return (
        host.do(f"systemctl cat polity-service@{name}"),
        answer(host, f"who {name}")["term"],
        pid(host, name),
    )


def error_of(host, words):
    found = answer(host, words)
    assert found.get("exit_code") == 8, found
    return found["error"]


def test_a_server_that_dies_after_a_second_is_an_error_each_time(site, db1, name):
    install(site, f"{name}.service", DIES)
    assert f"does not start on db1: {name}.service" in error_of(db1, f"service add {name}")
    wait_for(lambda: "so the next start is delayed" in db1.log(), 60, "a delay between the starts")
    error_of(db1, f"service add {name}")


def test_the_health_check_is_awaited_but_not_its_interval(db1, name):
    add = f"service add {name} --health-interval 600 --health-retries 1 --health-cmd"
    assert "crul: not found" in error_of(db1, f"{add} crul")
    db1.do(f"polity service remove {name}")
    assert "still starting on db1" in db1.do(f"polity {add} 'cat /run/ready' --timeout 4")
    process = pid(db1, name)
    db1.do("touch /run/ready")
    assert answer(db1, f"{add} 'cat /run/ready'")["outcome"] == "running"
    assert pid(db1, name) == process


def test_a_broken_unit_or_address_does_not_stop_the_database(site, db1, name):
    add = f"service add --role {name} --health-cmd 'ip address | grep 10.0.0.90/' {name}"
    for host in site.hosts[:2]:
        host.do(f"polity {add} --ip 10.0.0.90/24")
    before = state(db1, name)

    error = error_of(db1, f"{add} dies --ip 10.0.0.90/24")
    assert "rolled back: dies.service" in error
    assert "is up on db1 with its previous definition" in error
    assert "polity" not in db1.do("systemctl cat dies")
    assert db1.property("dies", "ActiveState") in ("failed", "inactive")

    other_address = f"{add} --ip 10.0.0.91/24 --replace --timeout 40"
    assert "rolled back: the check ended with 1" in error_of(db1, other_address)
    db1.do("ip address | grep 10.0.0.90/ && ! ip address | grep 10.0.0.91/")
    assert state(db1, name) == before
    assert answer(db1, "status")["work"]["problems"] == []


@pytest.mark.release
def test_a_change_with_a_restart_is_rolled_back_on_the_same_node(site, db1, name):
    for host in site.hosts[:2]:
        host.do(f"polity service add {name}")
    before = state(db1, name)
    assert "is up on db1" in error_of(db1, f"service add dies {name} --fence manual")
    assert state(db1, name)[:2] == before[:2]


@pytest.mark.release
@pytest.mark.parametrize(
    "text",
    [
        "[Service]\nType=notify\nExecStart=false\nExecStopPost=false\n",
        f"{DIES}Restart=always\n",
        f"[Unit]\nConditionPathExists=/missing\n{SLEEPS}",
    ],
    ids=["broken stop", "restarts", "skipped"],
)
def test_other_broken_units_are_rolled_back(site, db1, name, text):
    install(site, "broken.service", text)
    add = f"service add --role {name} --restarts 2 --timeout 40 {name}"
    db1.do(f"polity {add}")
    before = state(db1, name)
    assert "was rolled back" in error_of(db1, f"{add} broken")
    assert state(db1, name) == before
    assert db1.property("broken", "ActiveState") in ("failed", "inactive")


@pytest.mark.release
def test_a_slow_unit_is_rolled_back_after_add_has_exited_but_not_once_it_has_worked(site, db1, name):
    install(site, "slow.service", WAITS)
    db1.do(f"polity service add {name}")
    before = state(db1, name)
    add = f"service add {name} slow --role {name}"
    assert answer(db1, f"{add} --timeout 3")["outcome"] == "waiting"
    db1.do("echo 1 >/run/slow.code")
    wait_for_problem(site, "the last change was rolled back")
    assert state(db1, name) == before

    db1.do("echo 0 >/run/slow.code")
    for host in site.hosts[:2]:
        host.do(f"polity {add}")
    assert "rolled back" not in db1.do("polity status")
    db1.do("systemctl kill --signal=KILL slow")
    wait_for(lambda: active(site, name) == [site["db2"]], 30, "an ordinary failover")


@pytest.mark.release
def test_a_failed_adoption_leaves_the_database_running(db1, name):
    db1.do(f"systemctl start {name}")
    process = pid(db1, name)
    assert "does not manage it" in error_of(db1, f"service add {name} dies --role {name} --ip 10.0.0.92/24")
    assert pid(db1, name) == process
    assert "10.0.0.92" not in db1.do("ip address")
    assert db1.do(f"find {UNITS} /run/polity-service -path '*dies*' -path '*polity*'") == ""
    assert answer(db1, "status")["work"]["problems"] == []


def begin_adoption(site, name, timeout_s=120, variables=()):
    """Start an `add` on db1, and return it once it waits for a second unit. `end_start` ends that wait."""
    db1 = site["db1"]
    install(site, f"{name}-pool.service", WAITS)
    db1.do(f"systemctl start {name}")
    command = db1.start([*variables, *add_with_pool(name, timeout_s)])
    wait_for(lambda: db1.property(f"{name}-pool", "ActiveState") == "activating", 90, "the second unit")
    return command


def add_with_pool(name, timeout_s=120):
    return f"polity service add {name} {name}-pool --role {name} --timeout {timeout_s}".split()


def end_start(host, name, exit_code):
    host.do(f"echo {exit_code} >/run/{name}-pool.code")


def read_until(command, words):
    assert any(words in line for line in command.stdout), f"the command exited without printing {words!r}"


def send_signal(command, number):
    for child in processes.children(command.pid):
        os.killpg(child, number)


def finish(command):
    with command:
        output = command.stdout.read()
    return command.returncode, output


def check_fails_as_a_managed_service(host, name, process):
    wait_for(lambda: host.property(name, "MainPID") != process, 90, "the stop of the adopted unit")
    assert "zz-polity.conf" in host.do(f"systemctl cat {name}")


def test_an_adoption_stays_managed_once_add_has_exited(site, db1, name):
    exit_code, output = finish(begin_adoption(site, name, timeout_s=4))
    assert (exit_code, "It stays managed" in output) == (0, True), output
    process = pid(db1, name)
    end_start(db1, name, 1)
    check_fails_as_a_managed_service(db1, name, process)


@pytest.mark.release
def test_a_repeated_add_does_not_undo_the_adoption(site, db1, name):
    first = begin_adoption(site, name)
    process = pid(db1, name)
    assert "rolls this change back" not in finish(db1.start(add_with_pool(name, 8)))[1]
    end_start(db1, name, 1)
    assert "does not start on db1" in finish(first)[1]
    check_fails_as_a_managed_service(db1, name, process)


@pytest.mark.release
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_undo_that_is_interrupted_before_its_warning_leaves_the_service_managed(site, db1, name, number):
    db1.do(f"rm -f /run/{name}-pool.code")
    failures = db1.log().count("the adoption of")
    command = begin_adoption(site, name)
    process = pid(db1, name)
    end_start(db1, name, 1)
    wait_for(lambda: db1.log().count("the adoption of") > failures, 60, "the failure")
    send_signal(command, number)
    assert "undoing" not in finish(command)[1]
    check_fails_as_a_managed_service(db1, name, process)


@pytest.mark.release
def test_an_undo_reports_its_result_despite_ctrl_c_and_a_simultaneous_add_is_refused(site, db1, name):
    command = begin_adoption(site, name)
    process = pid(db1, name)
    standby = site["db2"].start(add_with_pool(name))
    read_until(standby, "waiting for `polity service add` on db1")
    end_start(db1, name, 1)
    read_until(command, "undoing the adoption")
    send_signal(command, signal.SIGINT)

    exit_code, output = finish(command)
    assert exit_code == 8, output
    assert f"{name}.service now runs unmanaged" in output
    assert "Do not add it on another node" in output
    exit_code, output = finish(standby)
    assert (exit_code, "db1 has undone its adoption" in output) == (8, True), output
    assert (active(site, name), pid(db1, name)) == ([db1], process)


@pytest.mark.release
def test_a_killed_undo_shows_in_status_and_add_adopts_again(site, db1, name):
    meddler = '#!/bin/sh\ntest $1 != disable || kill -KILL $PPID $$\nexec /bin/systemctl "$@"\n'
    db1.install("/usr/local/meddling/systemctl", meddler, mode=0o755)
    path = db1.do("echo PATH=/usr/local/meddling:$PATH").strip()
    command = begin_adoption(site, name, variables=[path])
    process = pid(db1, name)
    end_start(db1, name, 1)
    assert f"Do not add {name} on another node" in finish(command)[1]
    assert wait_for_problem(site, "runs unmanaged") == 3

    standby = site["db2"].start(add_with_pool(name))
    read_until(standby, "waiting for `polity service add` on db1")
    end_start(db1, name, 0)
    assert finish(db1.start(add_with_pool(name)))[0] == 0
    assert finish(standby)[0] == 0
    assert (active(site, name), pid(db1, name)) == ([db1], process)


@pytest.mark.release
def test_an_adoption_is_not_undone_once_another_node_stands_by(site, db1, name):
    command = begin_adoption(site, name)
    standby = site["db2"].start(f"polity run {name} --wait -- true".split())
    read_until(standby, "standing by")
    end_start(db1, name, 1)
    assert "The adoption was not undone" in finish(command)[1]
    assert finish(standby)[0] == 0


@pytest.mark.release
def test_a_running_unit_that_is_appended_is_adopted_too(site, db1, name):
    install(site, "api.service", SLEEPS)
    install(site, f"{name}-pool.service", WAITS)
    db1.do(f"polity service add {name} --timeout 40; systemctl start api")
    before = state(db1, name)
    process = pid(db1, "api")
    add = f"service add --role {name} {name} api"
    assert "api.service now runs unmanaged" in error_of(db1, f"{add} dies --timeout 40")
    assert (state(db1, name), pid(db1, "api")) == (before, process)

    assert "It stays managed" in db1.do(f"polity {add} {name}-pool --timeout 4")
    end_start(db1, name, 1)
    check_fails_as_a_managed_service(db1, "api", process)


@pytest.mark.release
def test_an_appended_unit_stays_managed_if_a_standby_would_start_it_too(site, db1, name):
    install(site, "worker.service", SLEEPS)
    for host in site.hosts[:2]:
        host.do(f"polity service add {name} --timeout 40")
    db1.do("systemctl start worker")
    process = pid(db1, "worker")
    add = f"service add --role {name} {name} worker --timeout 40"
    assert "worker.service now runs unmanaged" in error_of(db1, f"{add} dies")

    assert "worker.service is active on db1 without polity" in answer(site["db2"], add)["error"]
    site["db2"].do(f"polity {add} --local worker")
    assert "not undone: db2 would also start worker.service" in error_of(db1, f"{add} dies")
    check_fails_as_a_managed_service(db1, "worker", process)
    wait_for(lambda: active(site, "worker") == [site["db2"]], 90, "an ordinary failover")


@pytest.mark.release
def test_a_running_unit_that_is_appended_during_a_pending_change_survives_the_rollback(site, db1, name):
    install(site, "cache.service", SLEEPS)
    install(site, f"{name}-pool.service", WAITS)
    db1.do(f"polity service add {name} --timeout 40; systemctl start cache")
    processes_before = pid(db1, name), pid(db1, "cache")
    assert finish(db1.start(add_with_pool(name, 4)))[0] == 0
    command = db1.start([*add_with_pool(name), "cache"])
    wait_for(lambda: "cache" in db1.property(f"polity-service@{name}", "StatusText"), 60, "the second change")
    end_start(db1, name, 1)
    assert "cache.service now runs unmanaged" in finish(command)[1]
    assert (pid(db1, name), pid(db1, "cache")) == processes_before


@pytest.mark.release
def test_a_failed_change_is_rolled_back_for_a_service_added_by_a_version_without_rollbacks(site, db1, name):
    variable = f"PYTHONPATH={exported(V0_3_0, site.shared)}"
    drop_in = f"{UNITS}/polity-service@{name}.service.d/old.conf"
    db1.install(drop_in, f"[Service]\nEnvironment={variable}\n")
    db1.do(f"{variable} polity service add {name} --timeout 40")
    supervisor = f"polity-service@{name}"
    db1.do(
        f"systemctl stop {supervisor}; rm {drop_in}; systemctl daemon-reload; systemctl start {supervisor}"
    )
    assert answer(db1, f"service add {name}")["outcome"] == "running"
    process = pid(db1, name)
    assert "was rolled back" in error_of(db1, f"service add {name} dies --role {name}")
    assert pid(db1, name) == process


@pytest.mark.release
def test_a_change_is_also_rolled_back_after_a_fault_has_stopped_the_service(site, db1, name):
    install(site, "late.service", WAITS)
    db1.do("ip link add wan up type veth peer name switch; ip link set switch up")
    db1.do(f"polity service add {name}")
    db1.do(f"polity service add {name} late --role {name} --ip 203.0.113.10 --interface wan --timeout 3")
    db1.do("ip link delete wan")
    wait_for_problem(site, "the last change was rolled back")
    wait_for(lambda: answer(db1, "status")["work"]["services"][0]["is_up"], 60, "the previous definition")
