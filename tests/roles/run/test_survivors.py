"""What an agent without root does about the steps that a killed run has left under the real sudo(8)."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.run.releasing import survivors
from polity_cli.roles.run.run_locks import lock_run
from polity_cli.system.process_stat import stat_field
from polity_cli.system.processes import is_being_killed, is_running, state_of
from tests.proofs.simulator.source import replace_source
from tests.real.cluster.runs import pid_in
from tests.roles.run.process.watchdogs import written
from tests.support.needs import demand
from tests.support.terminals import TIMEOUT_S, LoginShell

pytestmark = pytest.mark.slow

AGENT = """
import os, sys
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.releasing.survivors import kill_survivors
file = RunLock("", os.open(sys.argv[1], os.O_RDONLY))
os.setgid(65534)
os.setuid(65534)
for _ in sys.stdin:
    print(*kill_survivors(file.record()), flush=True)
"""
WORKS = "echo $$ >step.pid; while [ -e working ]; do sleep 0.05; done"


class KilledRun:
    """The file of a run whose terminal has a root shell, as after su(1). Agent and command run as nobody."""

    def __init__(self, stack):
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # pytest's are private
        self.folder.chmod(0o777)
        (self.folder / "working").touch()
        self.terminal = stack.enter_context(closing(LoginShell("bash", self.folder, os.environ)))
        self.terminal.type("echo $$ >shell.pid\n")
        self.shell = pid_in(self.folder / "shell.pid")
        time.sleep(0.02)  # a clock tick
        self.lock = stack.enter_context(
            closing(lock_run(str(self.folder / "state"), "polity", "n1", "job", agent=str(self.folder)))
        )
        self.lock.is_on_terminal = True
        self.lock.invocation = survivors.new_invocation(self.folder.name)
        self.record(session=self.shell)
        self.agent_command = [sys.executable, "-c", AGENT, self.lock.path]
        self._agent = stack.enter_context(
            subprocess.Popen(self.agent_command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )

    def record(self, **changes):
        self.lock.invocation = self.lock.invocation._replace(**changes)
        self.lock.write("job", 7)

    def start(self, step=WORKS, option="use_pty"):
        """Start a script that runs a step with sudo, and return the IDs of both."""
        rules = f"Defaults {option}, !pam_acct_mgmt, !pam_session, !fqdn\nnobody ALL=(ALL) NOPASSWD: ALL\n"
        (self.folder / "sudoers").write_text(rules)
        (self.folder / "step").write_text(step)
        (self.folder / "script").write_text("echo $$ >script.pid; sudo sh step; touch next-step")
        as_nobody = "setpriv --reuid 65534 --regid 65534 --clear-groups"
        script = f"{as_nobody} env POLITY_INVOCATION={self.lock.invocation.id} sh script"
        self.terminal.type(f"unshare --mount sh -c 'mount --bind sudoers /etc/sudoers && {script} &'\n")
        return pid_in(self.folder / "script.pid"), pid_in(self.folder / "step.pid")

    def search(self):
        print(file=self._agent.stdin, flush=True)
        line = self._agent.stdout.readline()
        assert line, "the agent has failed"
        return set(map(int, line.split()))

    def finish(self):
        (self.folder / "working").unlink()
        wait_for(lambda: not self.search(), TIMEOUT_S, "the role to be free")
        assert not (self.folder / "next-step").exists()


@pytest.fixture
def run():
    demand("only root mounts a private sudoers file" if os.geteuid() else None)
    demand(None if shutil.which("sudo") else "there is no sudo here; `scripts/setup --all` installs it")
    with ExitStack() as stack:
        yield KilledRun(stack)


@pytest.mark.parametrize("option", ["use_pty", "!use_pty"])
def test_a_step_gets_one_sigterm_and_its_script_stays_suspended_until_it_exits(run, option):
    script, step = run.start(f"trap 'echo TERM >>signals' TERM; {WORKS}", option)
    assert {script, step} <= run.search()
    wait_for((run.folder / "signals").exists, 20, "sudo to relay the signal")
    assert {script, step} <= run.search()
    time.sleep(0.2)
    assert state_of(script) == "T"
    run.finish()
    assert (run.folder / "signals").read_text() == "TERM\n"
    # The search loses a killed process with its memory, which is before it has finished exiting.
    assert is_being_killed(script) or not is_running(script)


def test_a_process_that_outlives_its_sudo_keeps_the_role(run):
    script, worker = run.start(f"env --ignore-signal=HUP,TERM sh -c '{WORKS}' >/dev/null 2>&1; true")
    wait_for(lambda: script not in run.search(), 20, "sudo to exit")
    assert worker in run.search()
    run.finish()


@pytest.mark.parametrize("option", ["use_pty", "!use_pty"])
def test_a_sudo_without_its_script_keeps_the_role_and_gets_no_signal(run, option):
    script, step = run.start(option=option)
    sudo = step
    while stat_field(sudo, 4) != script:
        sudo = stat_field(sudo, 4)
    os.kill(script, signal.SIGKILL)
    wait_for(lambda: not is_running(script), TIMEOUT_S, "the script to die")
    assert sudo in run.search()
    time.sleep(0.2)
    assert is_running(step)
    run.finish()


def test_unrelated_processes_do_not_keep_the_role(run, monkeypatch):
    as_nobody = "setpriv --reuid 65534 --regid 65534 --clear-groups"
    for name, prefix in {"readable": as_nobody, "elsewhere": "setsid", "hidden": ""}.items():
        run.terminal.type(f"{prefix} sh -c 'echo $$ >{name}; exec sleep 600' &\n")
        hidden = pid_in(run.folder / name)
    wait_for(lambda: run.search() == {hidden}, 20, "only root's new process in this session to count")

    run.lock.write("job", 0)
    assert not run.search(), "the election was still open, so no command had started"
    run.lock.forget_term("job")
    assert run.search() == {hidden}, "a command that could not be stopped is also recorded without its term"

    invocation = run.lock.invocation
    replace_source(monkeypatch, boot_id=lambda: "an earlier boot")
    situations = {
        "it is older than the command": {"start_tick": stat_field(hidden, 22) + 1},
        "a reboot": {"pid_scope": survivors.new_invocation("").pid_scope},
        "the run was in a container": {"pid_scope": scope_of_a_container()},
        "a new session has the same number": {"start_tick": stat_field(run.shell, 22) - 1},
    }
    for situation, changes in situations.items():
        run.record(**invocation._asdict() | changes)
        assert not run.search(), situation
    Path(run.lock.path).write_text(f'{{"role": "job", "term": 7, "tty": 1, "id": "1f", "sid": {run.shell}}}')
    assert not run.search(), "a run of 0.9.0 has no start time, so the login shell would count"


def scope_of_a_container():
    program = (
        "from polity_cli.roles.run.releasing.survivors import new_invocation; "
        "print(new_invocation('').pid_scope)"
    )
    argv = ["unshare", "--pid", "--fork", "--mount-proc", sys.executable, "-c", program]
    return subprocess.check_output(argv, text=True).strip()


def test_the_next_run_does_not_wait_for_the_sudo_that_has_started_it(run):
    (run.folder / "again").write_text(f"{shlex.join(run.agent_command)} <shell.pid >found; echo status=$?")
    run.terminal.type("sh again\n")
    run.terminal.see("status=0")
    assert (run.folder / "found").read_text() == "\n"


def test_a_successor_that_has_inherited_the_id_spares_its_own_proxy(run):
    program = f"""
import os
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.releasing.survivors import kill_survivors
from polity_cli.system.proxy import fork_runner
fork_runner()
exit(len(kill_survivors(RunLock("", os.open({run.lock.path!r}, os.O_RDONLY)).record())))
"""
    (run.folder / "successor").write_text(program)
    run.terminal.type(
        f"POLITY_INVOCATION={run.lock.invocation.id} {sys.executable} successor; echo $? >code\n"
    )
    assert written(run.folder / "code") == "0"
