"""A plain lock does not fail over if polity may be unable to stop its command."""

import os
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import signal_all
from tests.cli.on_nodes import bootstrap_with_one_to_spare, run
from tests.real.cluster.commands import VACANT, ask
from tests.real.cluster.runs import end, pid_in, running
from tests.support.privileges import AS_NOBODY
from tests.support.privileges import sudo as like_sudo  # noqa: F401 - a fixture

pytestmark = pytest.mark.slow

TIMEOUT_S = 90
BOUNDS = "--check", "1", "--grace", "6", "--kill-grace", "1"


@pytest.fixture
def sudo(like_sudo):  # noqa: F811
    program, *options = like_sudo.split()
    named = Path(program).with_name("sudo")
    named.symlink_to(program)
    return str(named), *options


def problems_of(node, role):
    return [each for each in ask(node, "status").data["work"]["problems"] if each["role"] == role]


def kill_polity(process, watchdog):
    process.send_signal(signal.SIGSTOP)
    signal_all([watchdog, process.pid], signal.SIGKILL)


def test_a_lock_around_sudo_stays_with_its_dead_node_unless_it_accepts_the_risk(cluster, tmp_path, sudo):
    dying, other, _ = bootstrap_with_one_to_spare(cluster(3, voters="agent")).nodes
    with running(dying, "plain", "--", *sudo, "true", user=AS_NOBODY) as process:
        assert end(process) == (0, "", "")
    assert ask(other, "who", "plain").code == VACANT

    with ExitStack() as stack:
        holders = {}
        for role, options in {"plain": (), "risky": ("--take-over",)}.items():
            script = (
                f"echo $PPID >{tmp_path}/{role}.watchdog; echo $$ >{tmp_path}/{role}; exec sleep 600 >&- 2>&-"
            )
            line = role, *BOUNDS, *options, "--", *sudo, "sh", "-c", script
            holders[role] = stack.enter_context(running(dying, *line, user=AS_NOBODY))
            stack.callback(signal_all, [pid_in(tmp_path / role)], signal.SIGKILL)
        assert problems_of(other, "plain") == []
        dying.kill()
        for role, process in holders.items():
            kill_polity(process, pid_in(tmp_path / f"{role}.watchdog"))
        run(other, "run", "risky", "--wait-for", "60", "true", code=0)  # so both leases have expired
        wait_for(lambda: other.members()[dying.name] == "failed", TIMEOUT_S, "Serf to notice")
        run(other, "run", "plain", "--take-over", "--wait-for", "2", "true", code=3)
        run(other, "elect", "plain", "--take-over", code=3)
        error = run(other, "run", "plain", "--conflict-exit-code", "0", "true", code=0)[1]
        (problem,) = problems_of(other, "plain")
    assert "add --take-over to every command" in problem["hint"]
    assert problem["hint"] in error
    run(other, *problem["hint"].split("`")[1].split()[1:], code=0)
    run(other, "run", "plain", "true", code=0)


@pytest.mark.parametrize("options", [(), ("--max-runtime", "3")], ids=["SIGTERM", "max-runtime"])
def test_a_stopped_lock_around_sudo_stays_with_its_node_until_its_step_has_exited(
    shared_cluster, tmp_path, sudo, options
):
    holder, other, _ = bootstrap_with_one_to_spare(shared_cluster(3, voters="agent")).nodes
    role = tmp_path.name
    # Like the real sudo, this one can be stopped, but its step cannot.
    wait = f"sh -c 'echo $0 >{tmp_path}/step; exec sleep 600' $!"
    script = f"env -i sleep 600 >&- 2>&- & exec {' '.join(AS_NOBODY)} {wait}"
    with running(holder, role, *BOUNDS, *options, "--", *sudo, "sh", "-c", script, user=AS_NOBODY) as process:
        step = pid_in(tmp_path / "step")
        try:
            if not options:
                process.terminate()
            assert f"{holder.name} keeps {role}" in end(process)[2]
            run(other, "run", role, "--wait-for", "20", "true", code=3)  # the agent has looked by then
        finally:
            os.kill(step, signal.SIGKILL)
    run(other, "run", role, "--wait-for", str(TIMEOUT_S), "true", code=0)


def test_a_killed_lock_stays_with_its_node_until_its_processes_have_exited(shared_cluster, tmp_path):
    holder, other, third = bootstrap_with_one_to_spare(shared_cluster(3, voters="agent")).nodes
    role = tmp_path.name
    step = f"setsid -w sh -c 'echo $$ >{tmp_path}/step; exec sleep 600' >&- 2>&-"  # as under su(1)
    with running(
        holder, role, *BOUNDS, "sh", "-c", f"echo $PPID >{tmp_path}/watchdog; {step}; true"
    ) as process:
        survivor = pid_in(tmp_path / "step")
        kill_polity(process, pid_in(tmp_path / "watchdog"))
    with running(other, role, "--wait", "true") as waiter:
        try:
            wait_for(lambda: problems_of(other, role), TIMEOUT_S, "the status to show the lock")
            hint = problems_of(other, role)[0]["hint"]
            assert "polity recall" in hint
            assert hint in run(third, "run", role, "--conflict-exit-code", "0", "true", code=0)[1]
            run(third, "run", role, "--wait-for", "15", "true", code=3)  # longer than the lease
            assert waiter.poll() is None
        finally:
            os.kill(survivor, signal.SIGKILL)
        assert end(waiter, TIMEOUT_S)[0] == 0
