"""Mounts, addresses and other resources that outlive their process, on hosts with systemd.

db1 and db2 work, and db3 only votes. `tests/real/machines` has real watchdogs, containers and a shared disk.
"""

import json
import re
import subprocess
from contextlib import ExitStack

import pytest

from tests.real.hosts import fake_watchdog
from tests.real.hosts.fake_watchdog import FED
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import (
    ONESHOT,
    SLEEPS,
    UNITS,
    answer,
    install,
    is_mounted,
    logged,
    logs,
    running,
    signal_polity,
    wait_for_problem,
    wait_until_standing_by,
)

pytestmark = pytest.mark.slow
# Like Docker, it keeps the container in a control group of its own.
ENGINE = """#!/bin/sh
test ! -e /run/engine-is-down || exit 1
case $1 in
run) systemctl start inner && exec sleep infinity ;;
stop | kill) systemctl stop inner ;;
*) systemctl -q is-active inner && echo running || { echo "No such container: box" >&2; exit 1; } ;;
esac
"""


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    for host in made.hosts:
        fake_watchdog.install(host)
    return made


@pytest.fixture
def add(site):
    """Ties on db1 and then on db2, and returns what db1 has said. Afterwards it unties."""
    roles = []

    def add(words):
        first, second = (host.run(f"polity service add {words} --json") for host in site.hosts[:2])
        found = [json.loads(it.stdout) for it in (first, second)]
        assert [it.get("outcome") for it in found] == ["running", "standing_by"], (first, second)
        roles.append(found[0]["role"])
        return first.stderr

    yield add
    for host in site.hosts:
        site.heal(host) if host.is_on else site.plug_in(host)
    for role in roles:
        for host in (*site.hosts[:2], site.hosts[0]):  # the repetition frees the units on db1
            host.do(f"polity service remove {role}")


@pytest.fixture(scope="module")
def disks(site, tmp_path_factory):
    """Each host has a disk of its own: one kernel would show a shared disk as busy on the standby too."""
    with ExitStack() as undo:
        for host in site.hosts[:2]:
            image = tmp_path_factory.mktemp("disk") / "image"
            subprocess.run(["/sbin/mkfs.ext4", "-q", image, "8M"], check=True)
            device = subprocess.check_output(["/sbin/losetup", "--find", "--show", image], text=True).strip()
            undo.callback(subprocess.run, ["/sbin/losetup", "--detach", device], check=True)
            host.install(f"{UNITS}/var-data.mount", f"[Mount]\nWhat={device}\nWhere=/var/data\nType=ext4\n")
        yield


def test_a_group_starts_in_order_and_a_busy_disk_is_freed_in_every_namespace(site, add, disks):
    db1, db2, _ = site.hosts
    too_early = "sh -c 'systemctl start var-data.mount; ! mountpoint -q /var/data'"
    has_all = "sh -c 'mountpoint -q /var/data && ip address | grep -q 10.0.0.110/32'"
    install(
        site,
        "volume.service",
        f"{ONESHOT}ExecStart={too_early}\nExecStop=sh -c '! mountpoint -q /var/data'\n",
    )
    steps = (
        f"ExecStartPre={has_all}\nExecStartPre={logs('up')}\nExecStop={has_all}\nExecStop={logs('down')}\n"
    )
    install(site, "shop.service", f"[Unit]\nRequiresMountsFor=/var/data\n{SLEEPS}{steps}")
    assert "add var-data.mount shop.service --role=shop" in db1.run("polity service add shop").stderr
    assert (
        "list var-data.mount first" in db1.run("polity service add shop var-data.mount --fence none").stderr
    )
    assert "1min 30s for shop.service" in add("volume var-data.mount shop --ip 10.0.0.110/24 --fence manual")
    assert "omits volume.service, var-data.mount" in db1.run("polity service add shop").stderr

    db2.do("systemctl revert shop var-data.mount; systemctl restart shop var-data.mount")
    assert not is_mounted(db2)
    db2.do("mount --mkdir $(systemctl show --value -p What var-data.mount) /var/data")
    wait_for(lambda: not is_mounted(db2), 30, "the standby to unmount")
    # The supervisor may look while the kernel has claimed the device, but does not list the mount yet.
    found = r"found that (/var/data is still mounted|/dev/loop\d+ of /var/data is still in use)"
    assert re.search(found, db2.run("polity doctor").stdout)
    wait_until_standing_by(db2, "shop")
    assert wait_for_problem(site, "may be damaged: db2 had it mounted while the service was active on db1")
    assert "cleared on db2: it had the disk mounted" in db1.do("polity clear shop")

    db1.do(
        """exec >/dev/null 2>&1
        unshare --mount setsid -f sleep 1001
        cd /var/data; trap '' TERM
        setsid -f sleep 1002
        unshare --mount setsid -f sleep 1003"""
    )
    db1.do("polity drain; polity undrain")
    assert db1.do("pgrep -af '^sleep 100'").split()[2::3] == ["1001"], "only users of the disk are killed"
    assert db1.run("grep -qs /var/data /proc/[0-9]*/mountinfo").returncode
    assert running(site, "shop") is db2
    assert "may be damaged" not in db1.run("polity status --all").stdout
    db2.do("systemctl start shutdown.target")
    assert (running(site, "shop"), is_mounted(db2)) == (db1, False)
    assert logged(site, "shop") == ["db1 up", "db1 down", "db2 up", "db2 down", "db1 up"]
    site.pull_plug(db2)


@pytest.mark.release
def test_an_unlisted_busy_mount_blocks_the_role_until_it_is_free(site, add):
    db1, db2, db3 = site.hosts
    bound = "[Unit]\nBindsTo=files.service\nAfter=files.service\n"
    install(site, "files.service", f"[Unit]\nWants=var-files.mount\n{SLEEPS}")
    install(site, "var-files.mount", f"{bound}[Mount]\nWhat=tmpfs\nWhere=/var/files\nType=tmpfs\n")
    add("files --lease 5")
    assert running(site, "var-files.mount") is db1
    assert answer(db3, "service unblock files --yes")["outcome"] == "not_blocked"
    user = db1.do("cd /var/files; setsid sleep 600 >/dev/null 2>&1 & echo $!")
    db3.do("polity recall files")
    assert wait_for_problem(site, "may still be running on db1: /var/files is still mounted") == 3
    for line in ("drain db1 --force", "pause files --force"):
        assert db3.run(f"polity {line} --timeout 2").returncode == 3
    for line in ("recall", "forget", "pause", "transfer --to db2"):
        assert "reserved" in db3.run(f"polity {line} polity:work:files").stderr
    assert "polity:work" not in db3.do("polity undrain db1; polity resume files; polity roles")
    assert db1.run("polity service remove files").returncode == 8
    assert db2.property("files", "ActiveEnterTimestampMonotonic") == "0"
    db1.do(f"kill {user}")
    assert running(site, "files")


def test_a_failed_stop_command_blocks_the_role_until_an_operator_unblocks_it(site, add):
    db1, db2, db3 = site.hosts
    install(site, "busy.service", f"{ONESHOT}ExecStart=true\nExecStop=test %H = db2\n")
    assert "may not be enough to stop it" in add("busy --fence none")
    db1.do("systemctl stop busy")
    wait_for_problem(site, "ExecStop= of busy.service has not succeeded")
    wait_for(lambda: answer(db3, "who busy")["holder"] != "db1", 30, "db1 to release the role")
    db1.do(signal_polity("KILL", "busy"))
    wait_for(lambda: db1.log().count("blocked: ExecStop= of busy") == 2, 30, "the next supervisor to go on")
    assert "destroy the data on a shared disk" in db3.run("polity service unblock busy").stderr
    wait_for(
        lambda: "starting (waiting for it to stop on db1" in db3.do("polity service list"), 30, "the block"
    )
    for command in ("who", "log"):
        assert "only when it has stopped on db1" in db3.run(f"polity {command} busy").stderr
    assert "stopped by `systemctl stop`" in db3.do("polity log busy")
    assert db2.property("busy", "ActiveEnterTimestampMonotonic") == "0"
    assert answer(db3, "service unblock busy --yes")["node"] == "db1"
    assert running(site, "busy") is db2
    wait_for_problem(site, "the service was stopped manually on db1")
    db1.do("systemctl start busy")
    wait_until_standing_by(db1, "busy")
    assert "only when" not in db3.run("polity who busy").stderr
    db1.do("polity drain --force")
    try:
        wait_for(lambda: "(the node is drained)" in db3.do("polity service list"), 30, "the drain")
    finally:
        db1.do("polity undrain")
    db1.do("polity service remove busy")


def test_a_daemon_that_crashes_during_its_stop_moves_although_its_stop_command_fails(site, add):
    db1, db2, db3 = site.hosts
    daemon = "(until rm /run/shaky.crash 2>/dev/null; do sleep 0.2; done; exit 1) & echo $$! >/run/shaky.pid"
    stop = "touch /run/shaky.crash; while kill -0 $$MAINPID; do sleep 0.2; done; exit 2"
    # As in the unit of Debian's PostgreSQL, the dash hides the daemon's exit code from the unit's result.
    commands = f"ExecStart=-sh -c '{daemon}'\nExecStop=sh -c '{stop}'\n"
    install(site, "shaky.service", f"[Service]\nType=forking\nPIDFile=/run/shaky.pid\n{commands}")
    add("shaky")
    assert running(site, "shaky") is db1
    db3.do("polity transfer shaky --to db2")
    wait_until_standing_by(db1, "shaky")
    assert running(site, "shaky") is db2


@pytest.mark.release
def test_a_start_that_fails_half_way_is_undone(site, add):
    starts = f"ExecStart={logs('up')}\nExecStart=test ! -e /run/broken"
    install(site, "half.service", f"{ONESHOT}Environment=WORD=down\n{starts}\nExecStop={logs('$WORD')}\n")
    add("half --fence none")
    site["db1"].do("touch /run/broken; systemctl restart --no-block half")
    running(site, "half", not_on=site["db1"])
    assert logged(site, "half") == ["db1 up", "db1 down", "db1 up", "db1 down", "db2 up"]
    site["db1"].do("rm /run/broken")


@pytest.mark.parametrize("fault", [pytest.param("cut", marks=pytest.mark.release), "kill"])
def test_the_stop_command_is_never_killed(site, add, fault):
    name = f"slow-{fault}"
    stop = f"ExecStop={logs('stops')}\nExecStop=sleep 1.5\nExecStop={logs('down')}"
    install(site, f"{name}.service", f"{ONESHOT}ExecStart={logs('up')}\n{stop}\n")
    add(f"{name} --fence none")
    site.cut(site["db1"]) if fault == "cut" else site["db1"].do(signal_polity("KILL", name))
    wait_for(lambda: len(logged(site, name)) > 3, 60, "the next start")
    assert [line.split()[1] for line in logged(site, name)] == ["up", "stops", "down", "up"]


@pytest.mark.release
def test_a_container_that_outlives_its_client_is_stopped_and_a_hung_engine_blocks_the_role(site, add):
    db1, db2, _ = site.hosts
    for host in site.hosts:
        host.install("/usr/local/bin/docker", ENGINE, mode=0o755)
    install(site, "inner.service", f"{SLEEPS}ExecStartPre={logs('up')}\nExecStopPost={logs('down')}\n")
    install(site, "box.service", "[Service]\nExecStart=docker run --rm --name box image\n")
    install(site, "revived.service", "[Service]\nExecStart=docker run --restart=always --name box image\n")
    assert "restart policy" in str(answer(db1, "service add revived --fence manual")["error"])
    add("box --fence none")
    running(site, "inner")
    db1.do("touch /run/engine-is-down; systemctl kill --signal=KILL box")
    wait_for_problem(site, "docker did not report whether box is running")
    db1.do("rm /run/engine-is-down")
    assert running(site, "inner", not_on=db1) is db2
    assert logged(site, "inner") == ["db1 up", "db1 down", "db2 up"]


@pytest.mark.release
def test_a_unit_that_depends_on_a_resource_is_reported_and_does_not_delay_its_stop(site, add):
    db1 = site["db1"]
    install(site, "queue.service", f"{SLEEPS}ExecStop={logs('saved')}\n")
    needs = "[Unit]\nRequires=queue.service\nAfter=queue.service\n"
    install(site, "worker.service", f"{needs}{SLEEPS}ExecStop=sleep 600\n")
    db1.do("systemctl start worker --job-mode=ignore-dependencies")
    assert "add queue.service worker.service" in add("queue --lease 5")
    assert "worker.service needs queue.service" in db1.run("polity doctor").stdout
    db1.do("polity recall queue")
    running(site, "queue", not_on=db1)
    assert (logged(site, "queue"), "queue.service did not stop" in db1.log()) == (["db1 saved"], False)
    db1.do("systemctl kill worker")


@pytest.mark.release
def test_a_crashed_dependency_and_a_loop_of_restarts_are_failures(site, add):
    db1, db2, db3 = site.hosts
    install(site, "vpn.service", f"{SLEEPS}Restart=always\nRestartSec=5\n")
    install(
        site, "app.service", f"[Unit]\nBindsTo=vpn.service\nAfter=vpn.service\nWants=loop.service\n{SLEEPS}"
    )
    bound = "[Unit]\nBindsTo=app.service\nAfter=app.service\nStartLimitIntervalSec=0\n"
    install(site, "loop.service", f"{bound}{SLEEPS}ExecStartPre=test %H = db1\nRestart=always\n")
    add("app")
    db1.do("systemctl kill --signal=KILL vpn")
    for why in ("vpn.service has ended, and app.service needs it", "loop.service restarts again and again"):
        wait_for(lambda why=why: why in db3.do("polity log app"), 30, f"the log to say: {why}")
    assert running(site, "loop", not_on=db2) is db1


@pytest.mark.release
def test_adding_a_mount_to_a_service_requires_its_role_name_and_a_pause(site, add, disks):
    db1 = site["db1"]
    install(site, "grown.service", f"[Unit]\nWants=var-data.mount\n{SLEEPS}")
    refused = db1.run("polity service add grown --role big --fence none")
    (line,) = re.findall("`(polity service add var-data.mount .*?)`", refused.stderr)
    add("grown --role big --fence none --local var-data.mount")
    assert re.findall(r"--fence=(\w+)", line) == ["manual"]
    assert "use --role big" in db1.run(line.replace("--role=big", "")).stderr
    assert "omits --local var-data.mount" in db1.run(line).stderr
    line += " --replace"
    assert "must be paused for this change" in db1.run(line).stderr
    db1.do(f"polity pause big; {line}")
    assert not is_mounted(db1)


@pytest.mark.release
def test_a_kill_spares_the_unit_listed_before_a_mount_and_a_crash_is_detected_immediately(site, add, disks):
    install(
        site, "below.service", f"{SLEEPS}ExecStopPost=sh -c '! mountpoint -q /var/data || touch /run/early'\n"
    )
    child = "ExecStart=sh -c 'trap \"\" TERM; sleep 600 & wait'\nTimeoutStopSec=infinity"
    install(site, "above.service", f"[Service]\n{child}\n")
    add("below var-data.mount above --fence manual --stop-timeout 1")
    site["db1"].do("systemctl kill --kill-who=main --signal=KILL above")
    running(site, "above", not_on=site["db1"])
    site["db1"].do("test ! -e /run/early")


@pytest.mark.release
def test_a_daemon_that_hangs_moves_although_its_stop_command_fails(site, add):
    install(site, "hung.service", f"{SLEEPS}ExecStop=test ! -e /run/hung\n")
    add("hung --health-cmd 'test ! -e /run/hung' --health-interval 0.1")
    site["db1"].do("touch /run/hung")
    assert running(site, "hung", not_on=site["db1"])


@pytest.mark.release
def test_a_slow_unit_gets_its_time_to_start_and_to_stop(site):
    db1 = site["db1"]
    waits = "ExecStartPre=sh -c 'until test -e /run/go; do sleep 0.1; done'"
    install(
        site,
        "slow.service",
        f"{SLEEPS}{waits}\nExecStop=sleep 4\nExecStop=kill -0 $MAINPID\nExecStop={logs('lives')}\n",
    )
    assert answer(db1, "service add slow --lease 4 --stop-timeout 60 --timeout 3")["outcome"] == "waiting"
    db1.do("touch /run/go")
    running(site, "slow")
    db1.do("polity pause slow; polity service remove slow")
    assert logged(site, "slow") == ["db1 lives"]


def test_the_watchdog_is_armed_only_on_the_holder_and_expires_before_the_successor_starts(site, add):
    db1, db2, db3 = site.hosts
    start = f"ExecStart=test -e {FED}\nExecStart=cp /proc/uptime /run/started"
    install(site, "fenced.service", f"{ONESHOT}{start}\nExecStop=test ! -e /run/stuck\n")
    db3.do("rm /etc/has-watchdog")
    assert "this machine is reset after about" in add("fenced --fence watchdog --lease 4")
    assert "no usable watchdog" in str(answer(db3, "service add fenced --fence watchdog")["error"])
    wait_for_problem(site, "db3 is not eligible to take over fenced: no usable watchdog device")
    db3.do("polity service remove fenced; ! systemctl is-active polity-watchdog")
    assert (bool(db1.read(FED)), db2.read(FED)) == (True, "")

    db1.do("touch /run/stuck; systemctl kill --signal=KILL polity-watchdog")
    site.cut(db1)
    running(site, "fenced", not_on=db1)
    assert float(db1.read(FED)) + 2 * fake_watchdog.Device.timeout_s < float(
        db2.read("/run/started").split()[0]
    )
    db1.do("rm /run/stuck")
    wait_for(lambda: not db1.read(FED), 30, "a checked stop to disarm, without a quorum")


@pytest.mark.release
def test_a_node_whose_start_failed_is_ineligible_and_reports_the_real_cause(site, add):
    db1, db2, db3 = site.hosts
    install(site, "proxy.service", f"{SLEEPS}ExecStartPre=test ! -e /run/typo\n")
    add("proxy")
    db2.do("touch /run/typo")
    done = db1.run("polity drain")
    cause = "proxy.service did not start: ExecStartPre=test ended with 1"
    assert (done.returncode, f"{cause}. proxy is up again on db1" in done.stderr) == (3, True), done
    wait_for_problem(site, f"db2 is not eligible to take over proxy: its last start failed: {cause}")
    listed = {
        it["node"]: (it["members"], it["phase"])
        for it in answer(db3, "service list")["services"]
        if it["role"] == "proxy"
    }
    assert listed == {"db1": (["proxy.service"], "up"), "db2": (["proxy.service"], "standby")}
    assert db3.run("polity transfer proxy --to db2 --until-up").returncode == 3
    db2.do("rm /run/typo; polity transfer proxy --to db2 --until-up")
    db2.run("touch /run/typo; timeout 20 systemctl restart proxy")
    wait_for_problem(site, "db2 is not eligible to take over proxy")


def test_a_reload_fails_if_the_file_has_an_error(site):
    db3 = site["db3"]
    db3.do("mkdir -p /etc/polity; echo '[typo' >/etc/polity/polity.toml")
    code = db3.run("systemctl reload polity").returncode
    db3.do("rm /etc/polity/polity.toml; systemctl reload polity")
    assert code == 1


@pytest.mark.release
def test_a_crash_moves_the_role_only_when_no_restart_is_left(site, add):
    db1, db2, db3 = site.hosts
    install(site, "frail.service", f"{SLEEPS}ExecStartPost={logs('up')}\n")
    add("frail --restarts 1")
    db1.do("systemctl kill --signal=KILL frail")
    wait_for(lambda: len(logged(site, "frail")) == 2, 30, "the restart")
    assert (running(site, "frail"), answer(db3, "who frail")["term"]) == (db1, 1)
    db1.do("systemctl kill --signal=KILL frail")
    assert running(site, "frail", not_on=db1) is db2
    assert "after 1 restart in ten minutes" in db3.do("polity log frail")


def test_starting_a_unit_does_not_cancel_its_stop_during_service_remove(site):
    """The supervisor itself may be starting a member just then."""
    db1 = site["db1"]
    waits = "sh -c 'touch /run/leaving/stops; until test -e /run/leaving/go; do sleep 0.1; done'"
    db1.install(f"{UNITS}/leaving.service", f"{SLEEPS}RuntimeDirectory=leaving\nExecStop={waits}\n")
    db1.do("polity service add leaving")
    db1.do(
        """polity service remove leaving &
        until test -e /run/leaving/stops; do sleep 0.1; done
        systemctl start --no-block leaving || true
        touch /run/leaving/go  # fails unless the stop is still under way
        wait $!"""
    )
    assert not db1.runs("leaving.service", "sleep infinity")


@pytest.mark.parametrize(
    "unmount", ["umount /var/data", pytest.param("systemctl stop var-data.mount", marks=pytest.mark.release)]
)
def test_a_pinned_service_stops_with_its_mount_and_does_not_start_without_it(site, add, disks, unmount):
    db1 = site.hosts[0]
    for host in site.hosts[:2]:
        host.install(f"{UNITS}/till.service", SLEEPS)
    assert "warning" not in add("var-data.mount till --fence manual")
    db1.do("polity pin till")

    def state():
        return db1.run("systemctl is-active till").stdout.strip()

    db1.do(unmount)
    wait_for(lambda: state() == "inactive", 30, "the stop of the service")
    db1.do("systemctl start till")
    without_mount = state()
    db1.do("systemctl start var-data.mount till")
    with_mount = state()
    db1.do("polity unpin till")
    assert (without_mount, with_mount) == ("inactive", "active")


def test_a_service_that_fails_on_all_nodes_can_be_repaired_with_its_disk_mounted(site, add, disks):
    db1, db2, db3 = site.hosts
    for host in (db1, db2):
        check = "ExecStartPre=test ! -e /run/damaged -o -e /var/data/restored\n"
        host.install(f"{UNITS}/books.service", SLEEPS + check)
    add("var-data.mount books --fence watchdog --never-paused")
    for host in (db1, db2):
        host.do("touch /run/damaged")
    db1.do("systemctl kill -s KILL books")
    wait_for(
        lambda: "polity pause --force books && polity pin --no-start" in db3.run("polity status").stdout,
        60,
        "the hint",
    )
    assert "its service is not started" in db3.do("polity pin books --on db2")
    db2.do("mountpoint /var/data && touch /var/data/restored")
    assert not db2.runs("books.service", "sleep infinity")
    db3.do("polity unpin books")
    running(site, "books", not_on=db1)
