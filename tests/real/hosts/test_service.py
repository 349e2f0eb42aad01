"""`polity service` on three hosts with systemd: a managed unit runs on one host, whatever happens."""

import shlex
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import groupby
from pathlib import Path

import pytest

from polity_cli.system.systemd import FALLBACK_UNIT_FOLDER
from tests.real.hosts import floating
from tests.real.hosts.fixtures import Sites
from tests.real.hosts.floating import Witness, steady_holder
from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import SAMPLES, Host, Site
from tests.real.hosts.services import (
    UNITS,
    active,
    answer,
    install,
    running,
    signal_polity,
    wait_until_standing_by,
)
from tests.support.needs import demand

pytestmark = pytest.mark.slow
# It forks, ignores TERM, and forbids systemd every way of ending it.
STUBBORN = """[Service]
Type=forking
ExecStart=/bin/sh -c 'trap "" TERM; while :; do echo %H $POLITY_TERM >>/run/shared/beats; sleep 0.02; done &'
Restart=always
TimeoutStopSec=infinity
SendSIGKILL=no
"""
# Makes `polity service add` miss all that happens before the node stands by.
LATE_LOOKS = """from pathlib import Path
from polity_cli.services.units.setup import outcome, supervisor_state

def look_late(tie):
    Path("/run/late/used").touch()
    state = supervisor_state.look_at(tie)
    return state if state and state.record.mode in ("standing_by", "unfit") else None

outcome.look_at = look_late
"""
BOUND = """EnvironmentFile=/run/polity-service/stubborn/permit
[Unit]
BindsTo=stubborn.service
After=stubborn.service
[Install]
WantedBy=stubborn.service
"""
# Its main process leaves its control group, as with PAMName=.
AWAY = """[Service]
ExecStartPre=mkdir -p /sys/fs/cgroup/away
ExecStart=/bin/sh -c 'trap "" TERM; echo 0 >/sys/fs/cgroup/away/cgroup.procs; \\
    while :; do echo %H $POLITY_TERM >>/run/shared/beats; sleep 0.02; done'
TimeoutStopSec=infinity
"""
DRAIN = "polity drain; test $(systemctl show --property=MainPID --value stubborn) = 0; polity undrain"


@pytest.fixture(scope="module")
def site(new_site: Sites) -> Site:
    made = new_site()
    set_up(made)
    return made


def install_debians(site: Site, name: str) -> None:
    path = Path(f"/lib/systemd/system/{name}.service")
    demand(None if path.exists() else f"there is no {name} here; `scripts/setup --all` installs it")
    on_all(site, f"cp {path} /usr/local/lib/systemd/system/; systemctl enable --now {name}")


def others(site: Site, holder: Host) -> list[Host]:
    return [host for host in site.hosts if host is not holder]


@pytest.fixture(scope="class")
def stubborn(site: Site) -> Iterator[None]:
    """The unit, and two of its kind that are bound to it."""
    install(site, "stubborn.service", f"{STUBBORN}[Install]\nWantedBy=multi-user.target\n")
    install(site, "bound.service", STUBBORN + BOUND)
    install(site, "away.service", AWAY + BOUND)
    on_all(
        site, "systemctl enable stubborn bound away; polity service add stubborn --lease 3 --stop-timeout 2"
    )
    yield
    on_all(site, "systemctl disable stubborn polity-service@stubborn")
    on_all(
        site,
        "systemctl stop --no-block polity-service@stubborn; systemctl kill -s KILL stubborn bound away || :",
    )


def turns(site: Site) -> list[tuple[str, int]]:
    lines = (site.shared / "beats").read_text().split("\n")[:-1]
    return [(line.split()[0], int(line.split()[1])) for line, _ in groupby(lines)]


@pytest.mark.usefixtures("stubborn")
class TestAUnitThatWillNotEnd:
    @pytest.mark.parametrize(
        "fault",
        [
            pytest.param(lambda site, host: site.pull_plug(host), id="plug", marks=pytest.mark.release),
            pytest.param(lambda site, host: site.cut(host), id="cable"),
            pytest.param(lambda _, host: host.do(signal_polity("KILL", "stubborn")), id="killed"),
            pytest.param(lambda _, host: host.do(signal_polity("STOP", "stubborn")), id="frozen"),
            pytest.param(lambda _, host: host.do(DRAIN), id="drain"),
        ],
    )
    def test_a_service_never_runs_on_two_hosts(
        self, site: Site, fault: Callable[[Site, Host], object]
    ) -> None:
        holder = steady_holder(site, "stubborn")
        wait_for(lambda: active(site, "bound") == [holder], 30, "both units to run")
        for host in others(site, holder):
            host.do("systemctl start stubborn; systemctl restart stubborn; systemctl try-restart stubborn")
        term = int(str(answer(holder, "who stubborn")["term"]))
        fault(site, holder)
        wait_for(lambda: turns(site)[-1][1] > term, 30, "the unit to run in a later term")
        if holder.is_on:
            site.heal(holder)
        else:
            site.plug_in(holder)
        assert running(site, "stubborn") is steady_holder(site, "stubborn")
        terms = [term for _, term in turns(site)]
        assert terms == sorted(set(terms)), turns(site)
        assert not holder.do("systemctl list-units --failed --no-legend stubborn.* bound.* away.*")


@pytest.mark.release
def test_debians_redis_survives_an_upgrade_a_stop_a_crash_and_a_shutdown(site: Site) -> None:
    unit = "redis-server"
    install_debians(site, unit)
    before = site.hosts[0].do(f"systemctl cat {unit}")
    outcomes = [answer(host, "service add redis")["outcome"] for host in site.hosts]  # an alias
    assert outcomes == ["running", "standing_by", "standing_by"]
    first = running(site, unit)
    assert first.run(f"systemd-analyze verify {unit}.service polity-service@{unit}.service").stderr == ""

    term = answer(first, f"who {unit}")["term"]
    on_all(site, f"systemctl daemon-reload; systemctl restart {unit}")
    pid = first.property(unit, "MainPID")
    assert answer(first, "service add redis")["files"] == []
    assert (active(site, unit), first.property(unit, "MainPID")) == ([first], pid)
    assert answer(first, f"who {unit}")["term"] == term

    first.do("redis-cli shutdown")  # with exit code 0
    second = running(site, unit, not_on=first)
    assert steady_holder(site, unit) is second
    assert "unhealthy: redis-server.service has ended" in first.do(f"polity log {unit}")

    stopped = []
    for _ in site.hosts:
        stopped.append(running(site, unit))
        stopped[-1].do(f"systemctl stop {unit}")
    wait_for(lambda: f"{unit} is down" in first.run("polity status").stdout, 30, "the status to show it")
    on_all(site, f"systemctl start {unit}")
    third = steady_holder(site, unit)

    assert running(site, unit) is third
    third.do("systemctl start shutdown.target")
    assert "stopped for a shutdown" in running(site, unit, not_on=third).do(f"polity log {unit} -n 2")
    site.pull_plug(third)
    site.plug_in(third)
    assert running(site, unit) is steady_holder(site, unit) is not third

    said = on_all(site, "polity service remove redis") + on_all(site, "polity service remove redis")
    assert "the next boot starts it" in " ".join(said)
    assert on_all(site, f"systemctl cat {unit}") == [before] * 3
    assert (active(site, unit), first.do(f"find {UNITS} /run/polity-service -name '*@redis*'")) == ([], "")
    first.do(f"systemctl start {unit}; redis-cli ping")
    on_all(site, f"systemctl disable --now {unit}")


@pytest.mark.release
def test_debians_nginx_moves_with_its_virtual_ip(site: Site) -> None:
    demand(floating.obstacle())
    install_debians(site, "nginx")
    install(site, "web-address.service", (SAMPLES / "web-address.service").read_text())
    with closing(Witness(site)) as witness:
        on_all(site, "systemctl enable web-address; polity service add nginx --role web --lease 3")
        holder = running(site, "web-address")
        assert steady_holder(site, "web") is holder
        on_all(site, "systemctl restart nginx; systemctl start web-address || :")
        assert running(site, "web-address") is holder
        holder.do("polity drain; polity undrain")
        holder = running(site, "web-address", not_on=holder)
        steady_holder(site, "web")
        holder.do("systemctl kill --signal=KILL nginx")
        assert [running(site, "web-address", not_on=holder)] == active(site, "nginx")
        on_all(site, "polity service remove nginx; systemctl disable nginx")
        assert max(witness.counts()) == 1, "two hosts had the address"


@pytest.mark.release
def test_a_socket_listens_only_on_the_holder(site: Site) -> None:
    install(site, "echo.socket", "[Socket]\nListenStream=7007\n")
    install(site, "echo.service", "[Service]\nExecStart=sleep infinity\nKillMode=none\n")
    on_all(site, "systemctl start echo.socket; polity service add echo")
    holder = running(site, "echo")
    steady_holder(site, "echo")
    on_all(site, "systemctl start echo.socket")
    connect = "bash -c ': </dev/tcp/127.0.0.1/7007'"
    holder.do(connect)
    for host in others(site, holder):
        assert "refused" in host.run(connect).stderr
    assert active(site, "echo.socket") == [running(site, "echo")] == [holder]
    holder.do("polity recall echo")
    assert [running(site, "echo", not_on=holder)] == active(site, "echo.socket")
    assert "refused" in holder.run(connect).stderr
    assert not holder.runs("echo.service", "sleep infinity")
    on_all(site, "polity service remove echo")
    assert (
        "echo"
        not in on_all(site, f"polity service remove echo >&2; find {FALLBACK_UNIT_FOLDER} -name '*.d'")[0]
    )


def test_a_unit_that_does_not_start_or_is_unhealthy_fails_over(site: Site) -> None:
    """The names and the check have all the characters that mean something to systemd."""
    unit, role = shlex.quote(r"odd@a\x2db:c.service"), '100% "$HOME" \\n ü'
    starts = "ExecStartPre=test ! -e /run/broken\nExecStart=sleep infinity"
    install(site, "odd@.service", f"[Service]\n{starts}\n")
    text = '%h $$ ${x} " \\ ;\n'
    check = f"printf %s {shlex.quote(text)} >/run/checked; test ! -e /run/sick"
    add = f"service add {unit} {shlex.join(['--role', role, '--health-cmd', check])} --health-interval 0.1"
    first, second, third = site.hosts
    first.do("touch /run/broken")
    assert "does not start" in str(answer(first, add)["error"])
    wait_for(lambda: "so the next start is delayed" in first.log(), 30, "the starts to slow down")
    second.do(f"polity {add}")
    assert running(site, unit) is second
    assert f"POLITY_ROLE={role}\0" in second.do(f"cat /proc/{second.property(unit, 'MainPID')}/environ")
    wait_for(lambda: second.read("/run/checked") == text, 30, "the check to run")
    first.do(f"polity service remove {unit}")

    third.do(f"polity {add}")
    assert answer(third, f"{add} --health-retries 1")["files"] == [f"{UNITS}/polity-service@{unit[1:-1]}"]
    second.do("touch /run/sick")
    assert running(site, unit, not_on=second) is third
    wait_until_standing_by(second, shlex.quote(role))
    assert answer(second, add)["outcome"] == "standing_by", "an earlier term is no failure of this command"
    on_all(site, f"polity service remove {unit}")


def test_add_reports_a_start_that_failed_before_its_first_check(site: Site) -> None:
    host = site.hosts[0]
    install(site, "brief.service", "[Service]\nExecStartPre=false\nExecStart=sleep infinity\n")
    host.install("/run/late/sitecustomize.py", LATE_LOOKS)
    done = host.run("PYTHONPATH=/run/late polity service add brief --timeout 60", timeout_s=90)
    host.do("polity service remove brief; test -e /run/late/used")
    assert done.returncode == 8, done.stdout
    assert "does not start" in done.stderr


@pytest.mark.release
def test_seats_work_with_a_unit_that_has_no_processes(site: Site) -> None:
    lines = "Type=oneshot\nRemainAfterExit=yes\nExecStart=touch /run/up\nExecStop=rm /run/up"
    # A unit is inactive while its start waits for another unit, and has not failed.
    install(site, "slow.service", "[Service]\nType=oneshot\nExecStart=sleep 0.5\n")
    install(site, "mark.service", f"[Unit]\nWants=slow.service\nAfter=slow.service\n[Service]\n{lines}\n")
    outcomes = [answer(host, "service add mark --max 2 --fence none")["outcome"] for host in site.hosts]
    assert outcomes == ["running", "running", "standing_by"]
    first, _, third = site.hosts
    first.do("polity service remove mark; test ! -e /run/up")
    wait_for(lambda: third.run("test -e /run/up").returncode == 0, 30, "the third host to take the seat")

    assert "already" in str(answer(third, "service add cron --role mark")["error"])
    assert "mark.service may run only" in third.run("polity doctor").stdout
    third.do("systemctl stop polity-service@mark")  # it would repair the files
    third.do(f"rm {FALLBACK_UNIT_FOLDER}/mark.service.d/*; systemctl revert mark")
    assert "can start even when this node does not hold the role" in third.run("polity doctor").stdout
    on_all(site, "polity service remove mark")


def test_a_unit_that_a_drain_stops_still_gets_a_lock_for_its_last_step(site: Site) -> None:
    host = site.hosts[0]
    script = "trap 'polity run flush -- touch /run/flushed; exit' TERM; touch /run/ready; sleep 600 & wait"
    host.install("/usr/local/bin/queue", f"#!/bin/sh\n{script}\n", mode=0o755)
    host.install(f"{UNITS}/queue.service", "[Service]\nExecStart=/usr/local/bin/queue\nKillMode=mixed\n")
    host.do("polity service add queue")
    wait_for(lambda: host.run("test -e /run/ready").returncode == 0, 30, "the unit to start")
    host.do("polity drain --force; polity service remove queue; polity undrain")
    assert host.run("test -e /run/flushed").returncode == 0, host.log()


@pytest.mark.release
def test_a_dead_daemon_or_a_failed_companion_moves_the_role(site: Site) -> None:
    """The unit is what systemd makes of a SysV script."""
    lines = "Type=forking\nGuessMainPID=no\nRemainAfterExit=yes\nExecStart=sh -c 'sleep infinity &'"
    bound = "[Unit]\nBindsTo=sysv.service\nAfter=sysv.service\n[Service]\n"
    install(site, "sysv.service", f"[Unit]\nOnFailure=alert.service\n[Service]\n{lines}\n")
    aide = "ExecStart=sleep infinity\nExecStop=test -z ${MAINPID}"  # so it also fails in each restart
    install(site, "aide.service", f"{bound}{aide}\n[Install]\nWantedBy=sysv.service\n")
    install(site, "backup.service", f"{bound}Type=oneshot\nExecStart=false\n")
    first, second, third = site.hosts
    third.do("systemctl start sysv; systemctl kill sysv")
    wait_for(lambda: third.property("sysv", "SubState") == "exited", 30, "the daemon to end")
    assert "active without a process" in str(answer(third, "service add sysv")["error"])
    third.do("systemctl stop sysv")
    for host in (first, second):
        assert "OnFailure=" in host.do("systemctl enable aide; polity service add sysv --lease 3 2>&1")
    assert running(site, "aide") is first
    first.do("systemctl restart sysv; systemctl start backup || :")
    assert (running(site, "aide"), answer(first, "who sysv")["term"]) == (first, 1)
    first.do("systemctl kill sysv")
    assert running(site, "aide", not_on=first) is second
    second.do("systemctl kill --signal=KILL aide")
    for why in ("sysv.service has no process left", "aide.service has failed: signal"):
        wait_for(lambda why=why: why in third.do("polity log sysv"), 30, f"the log to say: {why}")
    wait_for(lambda: second.property("aide", "ActiveState") != "failed", 30, "the failure to be reset")
    on_all(site, "polity service remove sysv")
    assert first.property("backup", "ActiveState") == "failed", "only systemd knows of this failure"


def test_a_refusal_and_a_dry_run_change_nothing(site: Site) -> None:
    host, plain = site.hosts[0], "[Service]\nExecStart=sleep infinity\n"
    for name, text in {
        "plain.service": plain,
        "old.service": plain,
        "old.service.d/role.conf": (SAMPLES / "role.conf").read_text(),
        "job.service": "[Service]\nType=oneshot\nExecStart=true\n",
        "early.service": f"[Unit]\nBefore=network.target\n{plain}",
        "late.service": plain,
        "late.service.d/zzz.conf": "[Service]\nRestart=always\n",
        "umbrella.service": plain,
        "part.service": f"[Unit]\nPartOf=umbrella.service\n{plain}",
    }.items():
        host.install(f"{UNITS}/{name}", text)
    host.do("systemctl mask hidden; systemctl start plain part early")
    before = host.do(f"mkdir -p {FALLBACK_UNIT_FOLDER}; find {UNITS} {FALLBACK_UNIT_FOLDER}")
    for words, code, complaint in [
        ("missing", 2, "there is no unit file missing.service"),
        ("hidden", 2, "is masked"),
        ("old", 2, "already runs under a role"),
        ("job", 2, "is a job"),
        ("serf", 2, "polity itself starts only after"),
        ("early", 2, "polity itself starts only after"),
        ("late", 2, "could override"),
        ("umbrella", 2, "part.service belongs to umbrella.service"),
        ("plain --rpc-addr 127.0.0.1:1", 7, "127.0.0.1:1"),
        ("plain --dry-run", 0, "would adopt plain.service"),
    ]:
        done = host.run(f"polity service add {words}")
        assert (done.returncode, complaint in done.stdout + done.stderr) == (code, True), done
    assert answer(host, "service remove plain")["outcome"] == "not_tied"
    assert (host.do(f"find {UNITS} {FALLBACK_UNIT_FOLDER}"), active(site, "plain")) == (before, [host])
