"""`polity service add` with systemd: it reports what it has observed, and rolls back a change that fails."""

import pytest

from tests.hosts.hosts import set_up, wait_for
from tests.hosts.services import SLEEPS, UNITS, active, answer, install, pid, wait_for_problem
from tests.support.releases import LATEST, exported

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

    assert "rolled back: the check ended with 1" in error_of(db1, f"{add} --ip 10.0.0.91/24 --timeout 40")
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


@pytest.mark.release
def test_a_service_of_the_latest_release_is_protected_too(site, db1, name):
    source = exported(LATEST, site.shared)
    link = site.shared / "installed"
    link.symlink_to(source)
    variable = "PYTHONPATH=/run/shared/installed"
    db1.install(f"{UNITS}/polity-service@{name}.service.d/old.conf", f"[Service]\nEnvironment={variable}\n")
    db1.do(f"{variable} polity service add {name} --timeout 40")
    process = pid(db1, name)
    assert answer(db1, f"service add {name}")["outcome"] == "running"
    link.unlink()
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
