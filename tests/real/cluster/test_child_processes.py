"""Which child processes end with a command of polity, and which keep running."""

import json
import os
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import is_running, of_environment, signal_all
from tests.real.cluster.commands import ask, bootstrapped
from tests.real.cluster.runs import pid_in

pytestmark = pytest.mark.slow

TIMEOUT_S = 60
CHILD = "sleep 600 & echo $! >child; wait"
SERVERS = "sleep 600 & echo $! >child; setsid sleep 600 & echo $! >daemon"


@pytest.fixture
def node(shared_cluster):
    return bootstrapped(shared_cluster(1, voters="agent"), "--min-votes", "1").nodes[0]


@pytest.fixture
def role(tmp_path):
    return tmp_path.name


@pytest.fixture
def start(node, tmp_path):
    """Starts polity in `tmp_path`, without a terminal. Its output goes to the file `log`."""
    mark = f"TEST_FOLDER={tmp_path}"
    with ExitStack() as stack, (tmp_path / "log").open("w") as log:

        def start(*args, config="", ignored=""):
            (tmp_path / "polity.toml").write_text(config)
            signals = ["--default-signal", f"--ignore-signal={ignored}"]
            process = subprocess.Popen(
                ["env", *signals, mark, sys.executable, "-m", "polity_cli", *args],
                env=node.env | {"POLITY_CONFIG": str(tmp_path / "polity.toml")},
                cwd=tmp_path,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
            return stack.enter_context(process)

        yield start
        signal_all(of_environment(mark), signal.SIGKILL)


def wait_until_gone(pid):
    wait_for(lambda: not is_running(pid), TIMEOUT_S, f"process {pid} to end")


def wait_until_named(pid, folder):
    log = (folder / "log").read_text
    wait_for(lambda: f"(process {pid})" in log(), TIMEOUT_S, f"process {pid} to be named", seen=log)


def ignores(pid, number):
    mask = Path(f"/proc/{pid}/status").read_text().partition("SigIgn:")[2].split()[0]
    return bool(int(mask, 16) & 1 << (number - 1))


@pytest.mark.parametrize("name", ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM"])
@pytest.mark.parametrize("command", ["watch", "notify", "only_if"])
def test_a_signal_ends_the_children_too(start, node, role, tmp_path, command, name):
    if command == "watch":
        ask(node, "elect", role)
        process = start("watch", role, "--exec", CHILD)
    elif command == "notify":
        process = start("notify", "test", "--rpc-addr", "127.0.0.1:1", config=f"[notify]\nexec = '{CHILD}'")
    else:
        only_if = json.dumps(["sh", "-c", CHILD])
        process = start("run", role, "true", config=f"[roles.{role}]\nonly_if = {only_if}")
    child = pid_in(tmp_path / "child")
    number = signal.Signals[name]
    process.send_signal(number)
    has_no_handler = command == "notify" and number != signal.SIGINT
    assert process.wait(TIMEOUT_S) == (-number if has_no_handler else 128 + number)
    wait_until_gone(child)


@pytest.mark.parametrize(("second", "code"), [(signal.SIGINT, 130), (signal.SIGHUP, 143)])
def test_a_second_signal_kills_the_children_unless_it_is_a_hang_up(start, node, role, tmp_path, second, code):
    ask(node, "elect", role)
    stubborn = "trap 'echo $$ >asked' TERM; echo $$ >child; while :; do sleep 0.05; done"
    process = start("watch", role, "--exec", stubborn)
    child = pid_in(tmp_path / "child")
    process.terminate()
    pid_in(tmp_path / "asked")
    process.send_signal(second)
    assert process.wait(TIMEOUT_S) == code
    wait_until_gone(child)


def test_a_watcher_keeps_ignoring_signals(start, node, role, tmp_path):
    ask(node, "elect", role)
    process = start("watch", role, "--exec", CHILD, ignored="HUP,INT,QUIT")
    pid_in(tmp_path / "child")
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
        assert ignores(process.pid, number)
    process.terminate()
    assert process.wait(TIMEOUT_S) == 143


def test_an_agent_under_nohup_ignores_sigint_but_reloads(start, tmp_path):
    process = start("agent", "--namespace", "other", ignored="HUP,INT")
    wait_for(lambda: "serving as" in (tmp_path / "log").read_text(), TIMEOUT_S, "the agent to start")
    assert ignores(process.pid, signal.SIGINT)
    process.send_signal(signal.SIGHUP)
    wait_for(lambda: "reloaded" in (tmp_path / "log").read_text(), TIMEOUT_S, "the reload")
    process.terminate()
    assert process.wait(TIMEOUT_S) == 0


@pytest.mark.parametrize("code", [0, 4])
@pytest.mark.parametrize("slot", [(), ("--slot-id", "2.1")], ids=["lock", "slot"])
def test_servers_that_are_left_running_hold_nothing(start, role, tmp_path, code, slot):
    options = ("--leave-running", "--grace", "600", *slot)
    assert start("run", role, *options, "sh", "-c", f"{SERVERS}; exit {code}").wait(TIMEOUT_S) == code
    assert start("run", role, "true").wait(TIMEOUT_S) == 0
    for name in ("child", "daemon"):
        pid = pid_in(tmp_path / name)
        assert is_running(pid)
        assert sorted(os.listdir(f"/proc/{pid}/fd")) == ["0", "1", "2"]
    assert (tmp_path / "log").read_text() == ""


def end_by(cause, process, node, role, folder):
    if cause == "recall":
        ask(node, "recall", role)
    elif cause == "unhealthy":
        (folder / "sick").touch()
    elif cause == "crash":
        os.kill(pid_in(folder / "command"), signal.SIGKILL)
    elif cause != "max-runtime":
        process.send_signal(signal.Signals[cause])
    process.wait(TIMEOUT_S)


@pytest.mark.parametrize(
    ("cause", "options", "is_spared"),
    [
        *((cause, "--leave-running", True) for cause in ("SIGTERM", "SIGINT", "SIGHUP", "SIGKILL", "crash")),
        ("recall", "--leave-running", False),
        ("unhealthy", "--leave-running", False),
        ("max-runtime", "--leave-running --max-runtime 3", False),
        ("SIGTERM", "", False),
        ("crash", "", False),
    ],
)
def test_a_daemon_survives_only_an_interruption_with_the_option(
    start, node, role, tmp_path, cause, options, is_spared
):
    health = ("--health-cmd", "test ! -e sick", "--health-interval", "0.2", "--health-retries", "1")
    daemon = "setsid sh -c 'echo $$ >daemon; exec sleep 600' &"
    script = f"trap 'exit 0' TERM HUP; {daemon} echo $$ >command; {CHILD}"
    process = start("run", role, *options.split(), "--kill-grace", "2", *health, "sh", "-c", script)
    child, daemon = pid_in(tmp_path / "child"), pid_in(tmp_path / "daemon")
    end_by(cause, process, node, role, tmp_path)
    assert start("run", role, "--wait", "true").wait(TIMEOUT_S) == 0
    assert (is_running(child), is_running(daemon)) == (False, is_spared)
    if options:
        assert (f"(process {daemon})" in (tmp_path / "log").read_text()) != is_spared


@pytest.mark.parametrize("command", ["sh su", "sh -c 'sh su; true'"], ids=["su", "su in a script"])
def test_the_step_of_a_session_gets_the_stop_signal_once_its_leader_has_exited(
    start, role, tmp_path, command
):
    """Like an interrupted su(1), the wrapper waits, kills only the leader of its new session, and exits."""
    (tmp_path / "step").write_text(
        "trap 'touch cleaned; exit' TERM; echo $$ >child; while :; do sleep 0.1; done"
    )
    (tmp_path / "su").write_text("trap 'sleep 1; kill -KILL $!' TERM; setsid sh -c 'sh step; true' & wait")
    process = start("run", role, "--leave-running", "--kill-grace", "20", *shlex.split(command))
    pid_in(tmp_path / "child")
    process.terminate()
    process.wait(TIMEOUT_S)
    assert (tmp_path / "cleaned").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use su without a password")
@pytest.mark.parametrize("cause", ["SIGTERM", "SIGKILL"])
@pytest.mark.parametrize(
    ("prefix", "grace"), [("exec", "20"), ("", "1")], ids=["su exits first", "su is killed"]
)
def test_a_silent_step_under_su_is_no_daemon(start, role, tmp_path, cause, prefix, grace):
    """A daemon that itself runs under su still is one."""
    (tmp_path / "step").write_text("echo $$ >$1; exec sleep 600")
    tmp_path.chmod(0o777)
    su = "su nobody --shell /bin/sh --command"  # for root, it would start no session
    step = "trap : TERM; sh step child </dev/null >/dev/null 2>&1; true"
    script = f"setsid {su} 'sh step daemon' & {prefix} {su} '{step}'; true"
    process = start("run", role, "--leave-running", "--kill-grace", grace, "sh", "-c", script)
    child, daemon = pid_in(tmp_path / "child"), pid_in(tmp_path / "daemon")
    process.send_signal(signal.Signals[cause])
    assert start("run", role, "--wait", "true").wait(TIMEOUT_S) == 0
    assert (is_running(child), is_running(daemon)) == (False, True)


@pytest.mark.parametrize(("cause", "is_spared"), [("SIGTERM", True), ("recall", False)])
def test_only_a_lost_role_stops_a_daemon_after_the_exit(start, node, role, tmp_path, cause, is_spared):
    after_exit = (
        "(while grep -q '^State:.[^Z]' /proc/$$/status; do sleep 0.1; done; sleep 1; " + CHILD + ") &"
    )
    script = f"setsid sh -c 'echo $$ >daemon; exec sleep 600' & {after_exit}"
    process = start("run", role, "--linger", "600", "sh", "-c", script)
    child, daemon = pid_in(tmp_path / "child"), pid_in(tmp_path / "daemon")
    end_by(cause, process, node, role, tmp_path)
    assert (is_running(child), is_running(daemon)) == (False, is_spared)


@pytest.mark.parametrize("victim", ["runner", "watchdog"])
def test_servers_that_are_stopped_despite_the_option_are_named(start, role, tmp_path, victim):
    script = f"{SERVERS}; echo $PPID >watchdog; wait"
    process = start("run", role, "--leave-running", "sh", "-c", script)
    watchdog = pid_in(tmp_path / "watchdog")
    daemon = pid_in(tmp_path / "daemon")
    wait_for(lambda: os.getsid(daemon) == daemon, TIMEOUT_S, "the daemon to detach")
    if victim == "watchdog":
        os.kill(watchdog, signal.SIGKILL)
    else:
        process.terminate()
        wait_until_named(pid_in(tmp_path / "child"), tmp_path)  # the forwarded signal itself has ended it
    process.wait(TIMEOUT_S)
    assert (f"(process {daemon})" in (tmp_path / "log").read_text()) == (victim == "watchdog")


def test_an_interrupted_command_keeps_its_role_on_failure_even_with_status_0(start, node, role, tmp_path):
    process = start("run", role, "--keep-on-failure", "sh", "-c", f"trap 'exit 0' TERM; {CHILD}")
    # Just after its fork, the child still has the shell's trap, and would survive the signal.
    name = Path(f"/proc/{pid_in(tmp_path / 'child')}/comm")
    wait_for(lambda: name.read_text() == "sleep\n", TIMEOUT_S, "the child to start its program")
    process.terminate()
    assert process.wait(TIMEOUT_S) == 0
    assert ask(node, "who", role).code == 0
    assert f"`polity resign {role}`" in (tmp_path / "log").read_text()


def test_a_deployment_that_is_killed_leaves_only_daemons_running(start, role, tmp_path):
    detached = "setsid sh -c 'echo $$ >daemon; exec sleep 600' & until [ -s daemon ]; do sleep 0.1; done"
    script = f"sleep 600 & echo $! >child; {detached}; kill -9 $$"
    process = start("run", role, "--leave-running", "--slot-id", "1", "sh", "-c", script)
    assert process.wait(TIMEOUT_S) == 128 + signal.SIGKILL
    assert [is_running(pid_in(tmp_path / name)) for name in ("child", "daemon")] == [False, True]
    assert "--leave-running spares only daemons" in (tmp_path / "log").read_text()


@pytest.mark.parametrize("code", [0, 4])
@pytest.mark.parametrize("options", ["", "--slot-id 1 --linger 1"], ids=["lock", "job"])
def test_a_daemon_keeps_running_and_holds_nothing(start, role, tmp_path, options, code):
    script = f"setsid sleep 600 & echo $! >daemon; exit {code}"
    assert start("run", role, *options.split(), "sh", "-c", script).wait(TIMEOUT_S) == code
    assert start("run", role, "true").wait(TIMEOUT_S) == 0
    daemon = pid_in(tmp_path / "daemon")
    assert sorted(os.listdir(f"/proc/{daemon}/fd")) == ["0", "1", "2"]
    (line,) = (tmp_path / "log").read_text().splitlines()
    assert f"without the lock: sleep (process {daemon})" in line
    assert "--service" in line


def test_the_daemon_of_a_service_is_stopped(start, role, tmp_path):
    daemon = "setsid sleep 600 & echo $! >daemon"
    assert start("run", role, "--service", "sh", "-c", daemon).wait(TIMEOUT_S) == 0
    assert not is_running(pid_in(tmp_path / "daemon"))
    assert "--leave-running" not in (tmp_path / "log").read_text()


@pytest.mark.parametrize("options", ["", "--leave-running"])
def test_killing_both_processes_of_polity_ends_a_step_under_timeout(start, role, tmp_path, options):
    daemon = "setsid sh -c 'echo $$ >daemon; exec sleep 600' &"
    script = f"echo $PPID >watchdog; {daemon} timeout 600 sh -c 'echo $$ >child; exec sleep 600'; true"
    process = start("run", role, *options.split(), "--lease", "10", "sh", "-c", script)
    child, daemon = pid_in(tmp_path / "child"), pid_in(tmp_path / "daemon")
    process.send_signal(signal.SIGSTOP)
    signal_all([pid_in(tmp_path / "watchdog"), process.pid], signal.SIGKILL)
    wait_until_gone(child)
    # Without the option, the daemon cannot be told from a step under su(1).
    assert start("run", role, "--wait-for", "30" if options else "2", "true").wait(TIMEOUT_S) == (
        0 if options else 3
    )
    assert is_running(daemon)
