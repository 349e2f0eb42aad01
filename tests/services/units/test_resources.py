"""The rules for resources that need no systemd. tests/real/hosts/test_groups.py has the rest."""

import os
from collections import defaultdict

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.errors import BadInput
from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.fences.watchdog import feed_window_s, fenced_bounds
from polity_cli.services.units.resources.addresses import Address
from polity_cli.services.units.resources.containers import Container, ContainerState, ContainerWatch
from polity_cli.services.units.resources.mounts import is_system_mount_point
from polity_cli.services.units.resources.restarts import Restarts
from polity_cli.services.units.resources.stop_commands import pending_commands_of
from polity_cli.system.unit_files import args_of, command_line
from tests.proofs.simulator.source import replace_source


def command(line, ending="(null) ; status=0/0", ignores="no"):
    return (
        f"{{ path=x ; argv[]={line} ; ignore_errors={ignores} ; start_time=[n/a] ; pid=0 ; code={ending} }}"
    )


@given(st.integers(2, 86400), st.integers(1, 120))
def test_on_the_worst_clocks_the_reset_comes_after_the_kill_and_within_the_lease(lease_s, timeout_s):
    lock = fenced_bounds(Bounds.of_lease(lease_s), timeout_s)
    reset_s = feed_window_s(lock, timeout_s) + timeout_s
    assert lock.longest_s < reset_s
    assert (reset_s + timeout_s) / 0.9 <= lock.lease_s / 1.1 + 1e-6


@given(st.lists(st.binary().map(os.fsdecode) | st.text('\\"x41%$ ')))
def test_the_options_of_a_service_are_read_as_they_were_written(words):
    assert args_of(command_line(words)) == words


def test_each_role_has_one_lock_with_a_usable_name():
    locks = [check_role(lock_of(role)) for role in ("web", "web#2", "w" * 128, "\xe9", "e\u0301")]
    assert (len(set(locks)), locks[-1]) == (4, locks[-2])


@pytest.mark.parametrize(
    "text",
    ["10.0.0.1/", "web/24", "10.0.0.0/24", "10.0.0.255/24", "127.0.0.2/8", "fe80::1/64", "fd00::1%a;b/64"],
)
def test_an_address_that_no_service_can_have_is_refused(text):
    with pytest.raises(BadInput):
        Address(text)


@pytest.mark.parametrize(
    ("stop", "counts"), [("docker stop -t 5 web", False), ("docker stop web db", True), ("umount /srv", True)]
)
def test_the_container_engine_confirms_only_the_stop_of_its_container(stop, counts):
    commands = {"ExecStart": command("docker start web"), "ExecStop": command(stop, "exited ; status=1")}
    assert (
        bool(pending_commands_of(defaultdict(str, Type="oneshot", RemainAfterExit="yes", **commands)))
        is counts
    )


def test_system_mount_points_are_recognised():
    assert all(map(is_system_mount_point, ("/", "/var", "/usr", "/boot/efi", "/dev/shm")))
    assert not any(map(is_system_mount_point, ("", "/srv", "/var/lib/postgresql", "/development")))


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("/usr/bin/docker run --rm --name web nginx --name other", ("/usr/bin/docker", "web")),
        ("podman container run --name=a.b-c -d nginx", ("podman", "a.b-c")),
        ("sh -c exec docker start -a web", ("docker", "web")),
        ("docker run --name web-${N} nginx", None),
        ("docker -H other run --name web nginx", None),
        ("docker compose up", None),
        ("docker start one two", None),
        ("runuser -u app podman run --name web nginx", None),
    ],
)
def test_a_container_is_known_only_by_a_plain_name(line, found):
    assert Container.of(defaultdict(str, ExecStart=command(line))) == found


@pytest.mark.parametrize(
    ("kind", "stop", "has_crashed", "must_succeed"),
    [
        ("oneshot", command("undo"), True, True),
        ("oneshot", command("undo", "exited ; status=1", "yes"), False, None),
        ("oneshot", command("undo", "killed ; status=15/TERM", "yes"), False, True),
        ("simple", command("undo"), True, False),
        ("simple", command("undo", "exited ; status=0"), False, None),
        ("forking", command("undo", "exited ; status=2"), True, None),
        ("forking", command("undo", "exited ; status=2"), False, True),
    ],
)
def test_a_stop_command_may_fail_only_after_a_crash(kind, stop, has_crashed, must_succeed):
    state = defaultdict(str, Type=kind, RemainAfterExit="yes", Result="exit-code", ExecStop=stop)
    state |= {
        "ActiveExitTimestampMonotonic": "5",
        "ExecMainExitTimestampMonotonic": "4" if has_crashed else "6",
    }
    pending = pending_commands_of(state)
    assert (pending and pending.must_succeed) == must_succeed


@pytest.mark.parametrize(
    ("kind", "key", "code", "status", "must_succeed"),
    [
        ("forking", "ExecStop", os.CLD_EXITED, 1, False),
        ("notify", "ExecStop", os.CLD_DUMPED, 6, False),
        ("forking", "ExecStop", os.CLD_EXITED, 0, True),
        ("forking", "ExecStop", os.CLD_EXITED, 143, True),
        ("forking", "ExecStop", os.CLD_KILLED, 15, True),
        ("forking", "ExecStopPost", os.CLD_EXITED, 1, True),
        ("simple", "ExecStop", os.CLD_EXITED, 1, True),
        ("oneshot", "ExecStop", os.CLD_EXITED, 1, True),
    ],
)
def test_after_a_crash_during_the_stop_only_commands_that_need_the_daemon_may_fail(
    kind, key, code, status, must_succeed
):
    state = defaultdict(str, Type=kind, RemainAfterExit="yes", Result="exit-code")
    state |= {"ExecMainCode": str(code), "ExecMainStatus": str(status)}
    state[key] = command("ask", "exited ; status=2")
    assert pending_commands_of(state).must_succeed is must_succeed


@pytest.mark.parametrize(
    ("status", "pid", "is_here"),
    [
        ("removing", "0", False),
        ("stopping", "4194305", False),
        ("stopping", "1", True),
        ("removing", "", True),
        ("restarting", "0", True),
    ],
)
def test_a_container_stuck_while_stopping_is_checked_by_its_process(monkeypatch, status, pid, is_here):
    monkeypatch.setattr("polity_cli.system.systemd.run", lambda *words: pid if "Pid" in words[3] else status)
    assert bool(Container("podman", "web").presence()) == is_here


@pytest.mark.parametrize(("kind", "must_succeed"), [("simple", False), ("oneshot", True)])
def test_after_a_kill_only_the_stop_command_of_a_daemon_may_fail(kind, must_succeed):
    state = defaultdict(str, Type=kind, RemainAfterExit="yes", ExecStop=command("ask", "exited ; status=7"))
    assert pending_commands_of(state, was_killed=True).must_succeed is must_succeed
    assert (
        pending_commands_of(state | {"ExecMainCode": "2", "ExecMainStatus": "9"}).must_succeed is must_succeed
    )


@pytest.mark.parametrize(
    ("line", "is_watched"),
    [
        ("podman start web", True),
        ("docker run -itd --name web nginx", True),
        ("docker run --name web --rm -p 80:80 --detach nginx", True),
        ("docker run --name migrate --rm image -d shop", False),
        ("podman start -a migrate", False),
        ("docker run --rm --name migrate image", False),
        ("docker run --rm --name migrate postgres psql -d shop", False),
    ],
)
def test_a_container_that_the_unit_has_waited_for_may_end(monkeypatch, line, is_watched):
    monkeypatch.setattr("polity_cli.system.systemd.run", lambda *_: "exited")
    monkeypatch.setattr("polity_cli.system.systemd.show", lambda *_: [state])
    state = defaultdict(str, ActiveState="active", SubState="exited", ExecStart=command(line))
    assert ContainerWatch().observe(state) is (ContainerState.ENDED if is_watched else ContainerState.NONE)


def test_a_restart_counts_for_ten_minutes_and_only_for_its_own_resource(monkeypatch, tmp_path):
    restarts = Restarts(str(tmp_path / "restarts"))
    for unit, now_s in (("db", 0), ("db", 2), ("web", 601)):
        replace_source(monkeypatch, boottime_s=lambda now_s=now_s: now_s)
        restarts.add(unit)
    assert restarts.counts() == {"db": 1, "web": 1}
