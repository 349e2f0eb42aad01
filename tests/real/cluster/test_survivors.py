"""What the agent kills after `kill -9` on a `polity run` on a terminal and on its watchdog."""

import os
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.process_stat import stat_field
from polity_cli.system.processes import is_running, signal_all, state_of, variable_of
from tests.real.cluster.commands import VACANT, ask, bootstrapped
from tests.real.cluster.runs import pid_in
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY
from tests.support.terminals import TIMEOUT_S, LoginShell

pytestmark = pytest.mark.slow

POLITY = f"{shlex.quote(sys.executable)} -m polity_cli"
LEASE_S = 10


def sleeper(name):
    return f"sh -c 'echo $$ >{name}; exec sleep 120'"


@pytest.fixture
def node(shared_cluster):
    return bootstrapped(shared_cluster(1, voters="agent"), "--min-votes", "1").nodes[0]


@pytest.fixture
def terminal(node, tmp_path):
    """All runs of a test are typed into this shell, and so have one session."""
    with closing(LoginShell("bash", tmp_path, node.env)) as shell:
        yield shell


def run(terminal, folder, name, script, options="", env=""):
    """Start a script under a lock in the background, and return the file that gets its watchdog's ID."""
    (folder / f"{name}.sh").write_text(f"echo $PPID >{name}.watchdog\n{script}\n")
    terminal.type(f"{env} {POLITY} run {folder.name} --lease {LEASE_S} {options} -- sh {name}.sh &\n")
    return pid_in(folder / f"{name}.watchdog")


def kill_polity(watchdog):
    """Kill a runner and its watchdog, so that neither can clean up after the other."""
    runner = stat_field(watchdog, 4)
    signal_all([watchdog], signal.SIGSTOP)
    wait_for(lambda: state_of(watchdog) == "T", TIMEOUT_S, "the watchdog to stop")
    signal_all([runner, watchdog], signal.SIGKILL)


def wait_until_killed(*pids):
    wait_for(lambda: not any(map(is_running, pids)), LEASE_S * 3 / 4, "the agent to kill the survivors")


def test_the_steps_are_killed_within_the_lease_even_if_serf_hangs(node, terminal, tmp_path):
    steps = {
        "plain": "{}",
        "orphan": "({} &)",
        "own-group": "timeout 120 {}",
        "no-variables": "(env -i {}; true)",
        "own-session": "(setsid -w {}; true)",
    }
    script = "".join(f"{line.format(sleeper(name))} &\n" for name, line in steps.items())
    watchdog = run(terminal, tmp_path, "job", f"{script}wait")
    pids = [pid_in(tmp_path / name) for name in steps]
    node.pause_serf()
    try:
        kill_polity(watchdog)
        wait_until_killed(*pids)
    finally:
        node.resume()
    assert f"the `polity run` of {tmp_path.name} was killed; killing" in node.voter_log.read_text()
    terminal.type("echo alive$?\n")
    terminal.see("alive0")


def test_the_same_role_node_and_term_in_another_namespace_is_spared(node, terminal, tmp_path):
    env = node.env | {"POLITY_NAMESPACE": "other"}
    polity = [sys.executable, "-m", "polity_cli"]
    with ExitStack() as stack:
        agent = stack.enter_context(
            subprocess.Popen([*polity, "agent", "--vote"], env=env, stderr=subprocess.DEVNULL)
        )
        stack.callback(agent.terminate)
        found = [*polity, "found", "--expect", "1", "--min-votes", "1", "--timeout", "30"]
        subprocess.run(found, env=env, check=True, timeout=TIMEOUT_S)
        run(terminal, tmp_path, "other", f"{sleeper('stranger')}; true", env="POLITY_NAMESPACE=other")
        watchdog = run(terminal, tmp_path, "job", f"{sleeper('step')}; true")
        step, stranger = pid_in(tmp_path / "step"), pid_in(tmp_path / "stranger")
        for name in ("POLITY_ROLE", "POLITY_NODE", "POLITY_TERM"):
            assert variable_of(step, name) == variable_of(stranger, name)
        kill_polity(watchdog)
        wait_until_killed(step)
        assert node.polity("run", tmp_path.name, "--wait-for", "30", "--", "true").returncode == 0
        assert is_running(stranger)


def test_an_at_job_is_only_listed(node, terminal, tmp_path):
    demand(None if os.path.exists("/usr/sbin/atd") else "there is no atd here; `scripts/setup --all` has it")
    demand("only root mounts a private spool for atd" if os.geteuid() else None)
    spool = tmp_path / "spool"
    subprocess.run(["mkdir", spool], check=True)
    subprocess.run(["cp", "-a", "/var/spool/cron/atspool", spool], check=True)
    subprocess.run(
        ["install", "-d", "-o", "daemon", "-g", "daemon", "-m", "1770", spool / "atjobs"], check=True
    )
    subprocess.run(["install", "-o", "daemon", "-m", "600", "/dev/null", spool / "atjobs/.SEQ"], check=True)
    mount = f'mount --bind {spool} /var/spool/cron && mount -t tmpfs tmpfs /run && exec "$@"'
    private = ["unshare", "--mount", "sh", "-c", mount, "-"]
    (tmp_path / "later").write_text(sleeper("at-job"))
    script = f"{shlex.join(private)} at -M -f later now; {sleeper('step')}; true"
    watchdog = run(terminal, tmp_path, "job", script)
    step = pid_in(tmp_path / "step")
    with (
        subprocess.Popen([*private, "/usr/sbin/atd", "-f"], start_new_session=True) as atd,
        ExitStack() as stack,
    ):
        stack.callback(atd.terminate)
        at_job = pid_in(tmp_path / "at-job")
        stack.callback(signal_all, [at_job], signal.SIGKILL)
        assert variable_of(at_job, "POLITY_INVOCATION") == variable_of(step, "POLITY_INVOCATION")
        kill_polity(watchdog)
        wait_until_killed(step)
        wait_for(lambda: f"run `kill {at_job}`" in node.voter_log.read_text(), TIMEOUT_S, "the warning")
        refused = node.polity("run", tmp_path.name, "--", "true")
        assert (refused.returncode, f"(process {at_job})" in refused.stderr) == (3, True)
        assert is_running(at_job)


def test_a_later_sudo_does_not_block_a_lock_that_the_watchdog_has_released(node, terminal, tmp_path):
    demand("only root starts a process that another user cannot inspect" if os.geteuid() else None)
    watchdog = run(terminal, tmp_path, "job", f"{sleeper('step')}; true")
    pid_in(tmp_path / "step")
    terminal.type(f"{sleeper('later')}\n")
    pid_in(tmp_path / "later")
    signal_all([stat_field(watchdog, 4)], signal.SIGKILL)
    wait_for(lambda: not is_running(watchdog), TIMEOUT_S, "the watchdog to release the role")
    command = [*AS_NOBODY, sys.executable, "-m", "polity_cli", "run", tmp_path.name, "--", "true"]
    done = subprocess.run(command, env=node.env, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert (done.returncode, done.stderr) == (0, "")


def test_what_an_earlier_run_has_left_running_is_spared(node, terminal, tmp_path):
    run(terminal, tmp_path, "earlier", f"{sleeper('server')} &", "--leave-running")
    server = pid_in(tmp_path / "server")
    wait_for(lambda: ask(node, "who", tmp_path.name).code == VACANT, TIMEOUT_S, "the first run to end")
    watchdog = run(terminal, tmp_path, "job", f"{sleeper('step')}; true", "--leave-running --wait-for 30")
    step = pid_in(tmp_path / "step")
    kill_polity(watchdog)
    wait_until_killed(step)
    assert is_running(server)
