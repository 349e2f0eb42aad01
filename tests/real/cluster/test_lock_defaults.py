"""What a lock does without options when its holder dies, or its command leaves processes behind."""

import getpass
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import is_running, of_environment, signal_all
from tests.cli.on_nodes import bootstrap_with_one_to_spare, run
from tests.real.cluster.commands import ask, bootstrapped
from tests.real.cluster.runs import pid_in
from tests.support.needs import demand
from tests.support.terminals import tty  # noqa: F401 - a fixture

pytestmark = pytest.mark.slow

TIMEOUT_S = 90
SSHD = "/usr/sbin/sshd"
DAEMON = "setsid sleep 600 &>/dev/null &"
STOPS, SPARES = "which polity is stopping: ", "keeps running without the lock: "


@pytest.fixture
def node(shared_cluster):
    return bootstrapped(shared_cluster(1, voters="agent"), "--min-votes", "1").nodes[0]


@pytest.fixture
def role(tmp_path):
    return tmp_path.name


@pytest.fixture
def lock(node, role, tmp_path, tty):  # noqa: F811
    """Runs a bash script under the role, in `tmp_path`."""

    def lock(script, *options):
        return subprocess.run(
            [*tty, sys.executable, "-m", "polity_cli", "run", role, *options, "--", "bash", "-c", script],
            env=node.env | {"TEST_FOLDER": str(tmp_path)},
            cwd=tmp_path,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            start_new_session=True,
            timeout=TIMEOUT_S,
            check=False,
        )

    yield lock
    signal_all(of_environment(f"TEST_FOLDER={tmp_path}"), signal.SIGKILL)


def test_a_lock_fails_over_unless_that_is_turned_off(cluster, tmp_path):
    dying, waiting, later = bootstrap_with_one_to_spare(cluster(3, voters="agent")).nodes
    bounds = "--check", "1", "--grace", "6", "--kill-grace", "1"
    with ExitStack() as stack:
        holders = []
        for role in ("import", "reindex"):
            script = f"echo $$ >{tmp_path}/{role}; exec sleep 600"
            holders.append(stack.enter_context(dying.popen("run", role, *bounds, "sh", "-c", script)))
            pid_in(tmp_path / role)
        waiter = stack.enter_context(waiting.popen("run", "import", "--wait", "true"))
        run(later, "run", "reindex", "true", code=3)
        dying.kill()
        for role, holder in zip(("import", "reindex"), holders, strict=True):
            holder.send_signal(signal.SIGSTOP)  # so that it cannot release the role
            stack.callback(holder.kill)
            command = pid_in(tmp_path / role)
            wait_for(lambda command=command: not is_running(command), TIMEOUT_S, "the command to stop")
        assert waiter.wait(TIMEOUT_S) == 0
        wait_for(lambda: later.members()[dying.name] == "failed", TIMEOUT_S, "Serf to notice")
        run(later, "run", "reindex", "--no-take-over", "true", code=3)
        assert "is taking over reindex" in run(later, "run", "reindex", "true", code=0)[1]
    assert ask(later, "status").data["work"]["services"] == []


def test_a_lock_is_held_until_its_output_is_complete(lock, node, role, tmp_path):
    done = lock(f"seq 1000 > >(sleep 1; wc -l >lines; {sys.executable} -m polity_cli who -q {role} >holder)")
    assert (done.returncode, done.stderr) == (0, "")
    assert [(tmp_path / name).read_text() for name in ("lines", "holder")] == ["1000\n", f"{node.name}\n"]


@pytest.mark.parametrize(
    ("script", "options", "code", "left"),
    [
        ("sleep 600 &", "--linger 0.2", 121, 0),
        (f"sleep 600 & {DAEMON}", "--linger 1", 121, 1),
        (f"trap '' TERM; sleep 600 & {DAEMON}", "--linger 1 --kill-grace 1", 121, 1),
        ("sleep 600 & exit 7", "--linger 0.2", 7, 0),
        (f"sleep 600 & {DAEMON}", "--linger 600 --max-runtime 2", 121, 0),
        (f"sleep 600 & {DAEMON} sleep 1", "--linger 0", 0, 1),
        ("sleep 600 &", "--linger 0 --slot-id 1", 0, 0),
        (DAEMON, "--linger 600 --slot-id 1 --max-runtime 2", 0, 0),
    ],
)
def test_stopping_any_process_but_a_daemon_is_no_success(lock, tmp_path, script, options, code, left):
    done = lock(script, *options.split())
    assert done.returncode == code, done
    assert (STOPS in done.stderr, SPARES in done.stderr) == (True, bool(left))
    assert len(of_environment(f"TEST_FOLDER={tmp_path}")) == left


@pytest.mark.parametrize("slot", ["", "--slot-id 1"], ids=["lock", "job"])
def test_a_daemon_that_forks_twice_and_logs_needs_the_option_that_its_message_names(lock, tmp_path, slot):
    script = "setsid -w sh -c 'sleep 600 &' &>log"
    done = lock(script, "--linger", "0.2", *slot.split())
    assert (done.returncode, "use --leave-running" in done.stderr) == (121, True)
    assert lock(script, "--leave-running", *slot.replace("1", "2").split()).returncode == 0
    assert len(of_environment(f"TEST_FOLDER={tmp_path}")) == 1


@pytest.mark.parametrize("options", ["--linger 0", "--linger 0.2", "--linger 0.2 --slot-id 1"])
def test_a_message_says_that_leave_running_replaces_linger(lock, options):
    assert "use --leave-running instead of --linger" in lock("sleep 600 &", *options.split()).stderr


@pytest.mark.parametrize(
    ("script", "options"),
    [
        ("sleep 600 & kill -9 $$", ""),
        ("sleep 600 &", "--linger 0.2 --slot-id 1 --retries 1"),
    ],
)
def test_no_message_suggests_leave_running_where_it_is_refused_or_useless(lock, script, options):
    said = lock(script, *options.split()).stderr
    assert (STOPS in said, "--leave-running" in said) == (True, False), said


needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can use su without a password")
SU = "su nobody --shell /bin/bash --command"


@needs_root
@pytest.mark.parametrize(
    "script",
    [
        f"{SU} '(sleep 1; echo 1000) &' >lines",
        f"{SU} 'seq 1000 > >(sleep 1; wc -l)' >lines 2>/dev/null",
        f"{SU} '(sleep 1; echo 1000) &' >lines 2>log",
    ],
)
def test_a_lock_waits_for_the_processes_in_the_session_of_su(lock, tmp_path, script):
    done = lock(script)
    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "lines").read_text() == "1000\n"


@needs_root
@pytest.mark.parametrize(
    ("script", "options", "code"),
    [
        ("sleep 600 &", "--linger 0.2", 121),
        ("sleep 600 &", "--linger 0.2 --slot-id 1", 121),
        (DAEMON, "--linger 600", 0),
        ('setsid sh -c "sleep 600 &" </dev/null &>/dev/null', "--linger 600", 0),
        ('setsid -f sh -c "sleep 600 &" </dev/null &>/dev/null; sleep 1', "--linger 600", 0),
    ],
)
def test_a_process_of_su_is_a_daemon_only_if_it_has_detached(lock, script, options, code):
    done = lock(f"{SU} '{script}'", *options.split())
    assert done.returncode == code, done
    assert (STOPS if code else SPARES) in done.stderr


@needs_root
@pytest.mark.parametrize("trap", ["-", ":", "'exit 1'"], ids=["dies", "is killed", "fails"])
@pytest.mark.parametrize("rest", ["true", "sleep 1"], ids=["last step", "earlier step"])
def test_a_lock_waits_for_a_silent_step_of_an_interrupted_su(lock, trap, rest):
    """`timeout` interrupts su in the same way. The step is left in a session without a leader."""
    shell = f"trap {trap} TERM; sleep 600 >/dev/null & echo; exec >/dev/null; wait; wait"
    su = f"{SU} {shlex.quote(shell)} </dev/null 2>/dev/null"
    is_waiting = "grep -q '^State:.S' /proc/$!/status"  # before that, su does not handle the signal
    script = f"exec 3< <(exec {su}); read -u 3; until {is_waiting}; do :; done; kill $!; wait $!; {rest}"
    done = lock(script, "--linger", "0.2")
    assert (done.returncode, STOPS in done.stderr, SPARES in done.stderr) == (121, True, False), done


@needs_root
def test_a_lock_waits_for_the_processes_on_the_terminal_of_sudo(lock, tmp_path):
    demand(None if shutil.which("sudo") and shutil.which("script") else "sudo or script is not installed")
    (tmp_path / "backup").write_text("trap '' HUP; seq 1000 > >(sleep 1; wc -l >lines)")
    # At the end of its input, script(1) types Ctrl-D. sudo 1.9.13 hangs if a key arrives just as it exits.
    os.mkfifo(tmp_path / "keys")
    assert lock("script -qec 'sudo bash backup' /dev/null <>keys").returncode == 0
    assert (tmp_path / "lines").read_text() == "1000\n"


def test_a_job_waits_for_daemons_too(lock, tmp_path):
    assert lock("setsid sh -c 'sleep 1; touch sent' &", "--slot-id", "1").returncode == 0
    assert (tmp_path / "sent").exists()


def test_an_interrupted_command_that_exits_with_0_is_no_success_if_a_child_is_killed(node, role, tmp_path):
    script = f"trap 'exit 0' TERM; sh -c 'trap \"\" TERM; echo $$ >{tmp_path}/child; exec sleep 600' & wait"
    with node.popen("run", role, "--kill-grace", "1", "--linger", "600", "sh", "-c", script) as process:
        pid_in(tmp_path / "child")
        process.terminate()
        assert process.wait(TIMEOUT_S) == 121


def test_an_unfinished_job_is_a_failure_that_is_not_retried(lock, node, role, tmp_path):
    options = "--slot-id", "1", "--retries", "2", "--retry-delay", "0", "--linger", "0.2"
    assert lock("echo >>runs; sleep 600 &", *options, "--report", "report").returncode == 121
    assert "left processes behind" in json.loads((tmp_path / "report").read_text())["reason"]
    assert lock("echo >>runs", *options).returncode == 3
    assert (tmp_path / "runs").read_text() == "\n"
    problems = ask(node, "status").data["work"]["problems"]
    assert [(each["level"], each["kind"]) for each in problems if each["role"] == role] == [
        ("error", "cut_off")
    ]
    assert lock("true", *options, "--rerun").returncode == 0


@pytest.fixture
def ssh(tmp_path):
    """Starts an SSH server on loopback, and returns the client's command line without the host."""
    demand(None if os.path.exists(SSHD) else "openssh-server is not installed")
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", key], check=True)
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    (tmp_path / "ssh_config").write_text(
        f"HostName 127.0.0.1\nPort {port}\nUser {getpass.getuser()}\nIdentityFile {key}\nBatchMode yes\n"
        "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\n"
        "Host direct behind\nControlMaster auto\nControlPersist 600\nControlPath master-%n\n"
        "Host behind\nProxyJump bastion\n"
    )
    settings = (
        f"ListenAddress=127.0.0.1:{port}",
        f"AuthorizedKeysFile={key}.pub",
        "StrictModes=no",
        "PidFile=none",
    )
    argv = [SSHD, "-Def", os.devnull, "-h", key, *(f"-o{setting}" for setting in settings)]
    if os.geteuid() == 0:  # sshd then needs a directory in /run
        setup = 'mount -t tmpfs none /run && mkdir /run/sshd && exec "$@"'
        argv = ["unshare", "--mount", "sh", "-c", setup, "sh", *argv]
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert "Server listening" in server.stderr.readline()
            yield f"ssh -F {tmp_path}/ssh_config"
        finally:
            server.terminate()


@pytest.mark.parametrize("host", ["direct", "behind"])
@pytest.mark.parametrize(("rest", "linger", "code"), [("", "600", 0), ("sleep 600 &", "0.2", 121)])
def test_a_lock_leaves_the_master_of_ssh_running(lock, ssh, host, rest, linger, code):
    done = lock(f"{ssh} {host} echo hello 2>log; {rest}", "--linger", linger)
    assert (done.returncode, done.stdout) == (code, "hello\n"), done
    reused = lock(f"{ssh} -O check {host} && {ssh} {host} true && {ssh} -O exit {host}")
    assert (reused.returncode, SPARES in reused.stderr) == (0, False), reused
