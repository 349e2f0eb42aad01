"""Scripts on a terminal, with `polity run` compared to the real flock(1)."""

import os
import shlex
import signal
import sys
from contextlib import ExitStack, closing
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.run.process.command import EXIT_AFTER_SIGNAL_S
from polity_cli.system.processes import children, is_running, state_of
from tests.cluster.commands import VACANT, ask, founded
from tests.cluster.runs import pid_in
from tests.support.commands import listener
from tests.support.needs import demand
from tests.support.terminals import CTRL_BACKSLASH, CTRL_C, CTRL_Z, TIMEOUT_S, LoginShell

pytestmark = pytest.mark.slow

POLITY = f"{shlex.quote(sys.executable)} -m polity_cli"
MANUAL = Path(__file__).parents[2] / "docs/reference/locks.md"
HANG_UP = "hang-up"
ENDS = "the script ends"
REDIRECTED = "{shell} runbook </dev/null"

WORKS = "echo $$ >step.pid; exec head -n 1 finish"
ASKS = 'read answer; [ "$answer" = yes ] || exit 9; '
LOOPS = "echo $$ >step.pid; while :; do sleep 0.05; done"
HANDLES = f"trap 'exit 7' INT; {LOOPS}"
IN_FOREGROUND = "read -r _ _ _ _ group _ _ owner _ </proc/$$/stat; echo $$ >step.pid; [ $group = $owner ]"
TOOL = """
import os, pathlib, signal, time
stops = {signal.SIGHUP, signal.SIGINT, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, stops)
pathlib.Path("step.pid").write_text(f"{os.getpid()}\\n")
received = [signal.sigwaitinfo(stops).si_signo]
time.sleep(1.2)
received += signal.sigpending()
pathlib.Path("signals").write_text(" ".join(signal.Signals(number).name for number in received))
"""
CLEANS_UP = f"exec flock wrapper {shlex.quote(sys.executable)} -c {shlex.quote(TOOL)}"
"""A tool under a wrapper that, unlike a shell, also dies from Ctrl-C at once."""


class Runbook:
    """A script whose first line runs the file `step`. Its second line records the first one's status."""

    def __init__(self, terminal, folder, finish):
        self.terminal = terminal
        self.pid = pid_in(folder / "runbook.pid")
        self._folder = folder
        self._finish = finish

    def wait_for_step(self):
        return pid_in(self._folder / "step.pid")

    def finish_step(self):
        self._finish.write(b"\n")

    def after(self, event):
        self.wait_for_step()
        if event == HANG_UP:
            self.terminal.hang_up()
        elif event:
            self.terminal.type(event)
        return self.result()

    def signals(self):
        """Wait until no process is left, and return the signals that CLEANS_UP has received."""
        self.terminal.wait_until_idle()
        return (self._folder / "signals").read_text().split()

    def result(self):
        """Wait until no process is left. Return the status with which the script continued, or ENDS."""
        self.terminal.wait_until_idle()
        status = self._folder / "status"
        return int(status.read_text()) if status.exists() else ENDS


@pytest.fixture
def node(shared_cluster):
    return founded(shared_cluster(1, voters="agent"), "--min-votes", "1").nodes[0]


@pytest.fixture
def role(tmp_path):
    return tmp_path.name


@pytest.fixture
def start(node, role, tmp_path_factory):
    with ExitStack() as stack:

        def start(line, step, shell="bash", typed="{shell} runbook"):
            folder = tmp_path_factory.mktemp("runbook")
            (folder / "step").write_text(step)
            (folder / "runbook").write_text(f"echo $$ >runbook.pid\n{line}\necho $? >status\n")
            os.mkfifo(folder / "finish")
            finish = stack.enter_context((folder / "finish").open("r+b", buffering=0))
            terminal = stack.enter_context(closing(LoginShell(shell, folder, node.env | {"role": role})))
            terminal.type(typed.format(shell=shell) + "\n")
            if ASKS in step:
                terminal.type("yes\n")
            return Runbook(terminal, folder, finish)

        yield start


class Scenario(NamedTuple):
    step: str
    event: str | None
    flock: tuple
    """The results under bash and dash."""
    polity: tuple | None = None
    """The same, if they differ from flock's."""
    difference: str = ""
    """The row of the manual that lists the difference."""
    typed: str = "{shell} runbook"


SCENARIOS = {
    "ctrl-c": Scenario(WORKS, CTRL_C, (ENDS, ENDS)),
    "ctrl-c after reading": Scenario(ASKS + WORKS, CTRL_C, (ENDS, ENDS)),
    "ctrl-c in an inner script": Scenario(WORKS, CTRL_C, (ENDS, ENDS), typed="flock outer {shell} runbook"),
    "ctrl-c with status 130": Scenario(f"trap 'exit 130' INT; {LOOPS}", CTRL_C, (ENDS, ENDS)),
    "ctrl-c handled": Scenario(HANDLES, CTRL_C, (ENDS, ENDS), (7, ENDS), "The command handles Ctrl-C"),
    "ctrl-c handled after reading": Scenario(
        ASKS + HANDLES, CTRL_C, (ENDS, ENDS), (7, ENDS), "The command handles Ctrl-C"
    ),
    "ctrl-c with redirected input": Scenario(WORKS, CTRL_C, (ENDS, ENDS), typed=REDIRECTED),
    "ctrl-c handled after reading /dev/tty": Scenario(
        f"exec </dev/tty; {ASKS}{HANDLES}",
        CTRL_C,
        (ENDS, ENDS),
        (7, ENDS),
        "The command handles Ctrl-C",
        REDIRECTED,
    ),
    "ctrl-backslash handled": Scenario(f"trap 'exit 131' QUIT; {LOOPS}", CTRL_BACKSLASH, (131, ENDS)),
    "hang-up handled": Scenario(f"trap 'exit 7' HUP; {LOOPS}", HANG_UP, (ENDS, ENDS)),
    "foreground": Scenario(IN_FOREGROUND, None, (0, 0)),
    "foreground in an inner script": Scenario(
        IN_FOREGROUND, None, (0, 0), typed="flock outer {shell} runbook"
    ),
    "background job": Scenario(IN_FOREGROUND, None, (1, 1), typed="{shell} runbook &"),
    **{
        f"foreground {name}": Scenario(IN_FOREGROUND, None, (0, 0), (1, 1), "is not interactive", typed)
        for name, typed in {
            "with redirected input": REDIRECTED,
            "with redirected output": "{shell} runbook >log",
            "beside another program": "{shell} runbook 3>&1 >/dev/tty | cat",
        }.items()
    },
    "reading under timeout": Scenario(
        f"exec timeout --foreground 600 sh -c '{ASKS}echo $$ >step.pid'", None, (0, 0)
    ),
    "sigint from timeout": Scenario("echo $$ >step.pid; exec timeout -s INT 0.1 sleep 600", None, (124, 124)),
    "ctrl-backslash": Scenario(WORKS, CTRL_BACKSLASH, (131, ENDS)),
    "ctrl-backslash after reading": Scenario(ASKS + WORKS, CTRL_BACKSLASH, (131, ENDS)),
    "hang-up": Scenario(WORKS, HANG_UP, (ENDS, ENDS)),
    "hang-up after reading": Scenario(ASKS + WORKS, HANG_UP, (ENDS, ENDS)),
    "closed pipe": Scenario("echo $$ >step.pid; exec yes", None, (141, 141), typed="{shell} runbook | true"),
    "reading": Scenario(ASKS + "echo $$ >step.pid", None, (0, 0)),
    "status 130 without a key": Scenario(ASKS + "echo $$ >step.pid; exit 130", None, (130, 130)),
    "sigint without a key": Scenario("echo $$ >step.pid; kill -INT $$", None, (130, 130)),
    "sigint without a key after reading": Scenario(
        ASKS + "echo $$ >step.pid; kill -INT $$", None, (130, 130)
    ),
}
SHELLS = ("bash", "dash")
LINES = {"flock": "flock lock sh step", "polity": f"{POLITY} run $role -- sh step"}


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=SCENARIOS)
def test_a_script_behaves_as_with_flock(start, node, role, scenario, shell):
    column = SHELLS.index(shell)
    results = {
        tool: start(line, scenario.step, shell, scenario.typed).after(scenario.event)
        for tool, line in LINES.items()
    }
    assert results == {"flock": scenario.flock[column], "polity": (scenario.polity or scenario.flock)[column]}
    assert ask(node, "who", role).code == VACANT
    if scenario.polity:
        assert scenario.difference
        assert scenario.difference in MANUAL.read_text()


class StopRequest(NamedTuple):
    line: str
    event: str | None
    """None lets timeout(1) expire."""
    signal: str
    typed: str = "bash runbook"


STOP_REQUESTS = {
    "ctrl-c": StopRequest("{lock}", CTRL_C, "SIGINT"),
    "ctrl-c with redirected input": StopRequest("{lock} </dev/null", CTRL_C, "SIGINT"),
    "hang-up": StopRequest("{lock}", HANG_UP, "SIGHUP"),
    "hang-up of the session leader": StopRequest("exec {lock}", HANG_UP, "SIGHUP", "exec bash runbook"),
    "timeout": StopRequest("exec timeout 600 {lock}", None, "SIGTERM"),
}


@pytest.mark.parametrize("stop", STOP_REQUESTS.values(), ids=STOP_REQUESTS)
def test_one_request_to_stop_arrives_as_one_signal(start, stop):
    received = {}
    for tool, lock in LINES.items():
        runbook = start(stop.line.format(lock=lock), CLEANS_UP, typed=stop.typed)
        runbook.wait_for_step()
        if stop.event is None:
            os.kill(runbook.pid, signal.SIGALRM)
        runbook.after(stop.event)
        received[tool] = runbook.signals()
    assert received["polity"] == [stop.signal]
    assert set(received["flock"]) == {stop.signal}  # both bash and the kernel send it a hang-up


def test_ansible_waits_for_a_confirmation(start, tmp_path):
    demand(None if find_spec("ansible") else "there is no Ansible here; `scripts/setup --all` installs it")
    playbook = tmp_path / "drop.yml"
    tasks = f"[pause: {{prompt: Proceed}}, raw: touch {tmp_path}/dropped]"
    playbook.write_text(f"- {{hosts: localhost, gather_facts: false, tasks: {tasks}}}")
    ansible = f"LC_ALL=C.UTF-8 ANSIBLE_HOME={tmp_path} {shlex.quote(sys.executable)} -m ansible playbook"
    runbook = start(LINES["polity"], f"{ansible} -i localhost, -c local {playbook}")
    runbook.terminal.see("Proceed")
    assert not (tmp_path / "dropped").exists()

    def confirm():  # Ansible discards what was typed just after it has shown the prompt.
        runbook.terminal.type("\r")
        return (tmp_path / "dropped").exists()

    wait_for(confirm, TIMEOUT_S, "the confirmed task")
    runbook.terminal.see("PLAY RECAP")
    assert "Not waiting" not in runbook.terminal.screen
    assert runbook.result() == 0


def test_a_command_can_prompt_again_after_ctrl_c(start, tmp_path):
    again = f"sleep 0.5; echo sure?; read answer; echo $answer >{tmp_path}/answer; exit"
    runbook = start(LINES["polity"], f"trap '{again}' INT; {LOOPS}", "dash", "flock outer dash runbook")
    runbook.wait_for_step()
    runbook.terminal.type(CTRL_C)
    runbook.terminal.see("sure?")
    assert runbook.after("no\n") == ENDS
    assert (tmp_path / "answer").read_text() == "no\n"


def test_a_run_goes_on_after_a_handled_ctrl_c(start, node, role, tmp_path):
    checked, spared = tmp_path / "checked", tmp_path / "spared"
    line = f"{POLITY} run $role --leave-running --health-cmd 'touch {checked}' --health-interval 1 -- sh step"
    rest = f"sleep 1; rm {checked}; sleep {EXIT_AFTER_SIGNAL_S + 1}; (sleep 2; touch {spared}) & exit 0"
    assert start(line, f"trap '{rest}' INT; {LOOPS}").after(CTRL_C) == 0
    is_logged_as_stopped = "SIGINT" in node.polity("log", role).stdout
    assert (checked.exists(), spared.exists(), is_logged_as_stopped) == (True, True, False)


def test_a_job_that_cleans_up_slowly_after_ctrl_c_is_not_retried(start):
    line = f"{POLITY} run $role --slot-id 7 --retries 1 --retry-delay 0 -- sh step"
    step = f"[ -e step.pid ] && exit 0; trap 'sleep {EXIT_AFTER_SIGNAL_S + 1}; exit 7' INT; {LOOPS}"
    assert start(line, step).after(CTRL_C) == 7


def test_a_hang_up_at_a_prompt_ends_the_script(start):
    assert (
        start(LINES["polity"], "trap '' HUP; echo $$ >step.pid; read answer", "dash").after(HANG_UP) == ENDS
    )


def test_nested_locks_pass_the_terminal_in_and_ctrl_c_out(start):
    line = f"{POLITY} run $role -- {POLITY} run $role.inner -- sh step"
    assert start(line, IN_FOREGROUND).result() == 0
    assert start(line, HANDLES, "dash").after(CTRL_C) == ENDS


def test_a_command_with_a_health_check_is_interactive(start):
    assert start(f"{POLITY} run $role --health-cmd true -- sh step", IN_FOREGROUND).result() == 0


def test_ctrl_z_does_not_leave_a_child_of_the_command_suspended(start):
    runbook = start(LINES["polity"], f"trap '' TSTP; env --default-signal sh -c '{WORKS}'; true")
    runbook.wait_for_step()
    runbook.terminal.type(CTRL_Z)
    runbook.terminal.see("^Z")
    runbook.finish_step()
    assert runbook.result() == 0


@pytest.mark.parametrize(
    "line",
    [
        f"{POLITY} run $role -- sh -c 'kill -KILL 0'",
        f"{POLITY} run $role -- sh -c 'kill -KILL $PPID; sleep 600'",
        f"{POLITY} run $role -- sh -mc 'sh -c \"kill -KILL $$\"; true'",
        f"cp /bin/true busy; {POLITY} run $role -- ./busy 3>>busy",
    ],
    ids=["group killed", "watchdog killed", "nested shell killed", "not started"],
)
def test_the_script_gets_the_terminal_back_after_a_failure(start, line):
    assert start(f"{line} && exit; sh step", IN_FOREGROUND).result() == 0


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("tool", "reads", "redirect", "suspends_script", "suspends_command"),
    [
        ("flock", False, "", True, True),
        ("flock", True, "", True, True),
        ("polity", False, " </dev/null", True, False),
        ("polity", False, "", False, False),
        ("polity", True, "", False, False),
    ],
)
def test_ctrl_z_suspends_the_command_only_with_flock(
    start, shell, tool, reads, redirect, suspends_script, suspends_command
):
    runbook = start(LINES[tool] + redirect, ASKS + WORKS if reads else WORKS, shell)
    step = runbook.wait_for_step()
    runbook.terminal.type(CTRL_Z)
    runbook.terminal.see("Stopped" if suspends_script else "^Z")
    if suspends_command:
        wait_for(lambda: state_of(step) == "T", TIMEOUT_S, "the command to be suspended")
        runbook.finish_step()
    else:
        runbook.finish_step()
        wait_for(lambda: not is_running(step), TIMEOUT_S, "the command to finish")
    if suspends_script:
        runbook.terminal.type("fg\n")
    assert runbook.result() == 0


def test_a_pager_shares_the_terminal_with_the_command_only_with_flock(start):
    pager = " | { read shown; read key </dev/tty; }"
    step = f"{ASKS} echo text; {WORKS}"
    runbook = start(LINES["flock"] + pager, step)
    runbook.finish_step()
    assert runbook.after("q\n") == 0
    start(LINES["polity"] + pager, step).terminal.see("Stopped")


def test_a_nested_command_can_read_only_if_the_outer_one_has_the_terminal(start):
    step = f"echo $$ >step.pid; {ASKS}"
    inner = f"{POLITY} run $role.inner -- sh step"
    assert start("flock outer flock inner sh step", step).result() == 0
    assert start(f"{POLITY} run $role -- {inner}", step).result() == 0
    assert start(f"{POLITY} run $role -- sh -c 'read first; {inner}' >log", step).after("yes\n") == 0
    runbook = start(f"{POLITY} run $role -- {inner} >log", step)
    wait_for(lambda: state_of(runbook.wait_for_step()) == "T", TIMEOUT_S, "the command to be suspended")
    assert runbook.after(CTRL_C) == ENDS


@pytest.mark.parametrize("options", ["", "--leave-running"])
def test_the_script_gets_the_terminal_back(start, options):
    runbook = start(f"{POLITY} run $role {options} -- sh step && read more", ASKS + "echo $$ >step.pid")
    assert runbook.after("more\n") == 0


def test_an_interactive_shell_sees_status_130(start):
    runbook = start(f"exec {LINES['polity']}", WORKS)
    runbook.after(CTRL_C)
    runbook.terminal.type("echo status=$?\n")
    runbook.terminal.see("status=130")


def test_the_stop_signal_of_polity_is_not_mistaken_for_ctrl_c(start, node, role):
    line = f"{POLITY} run $role --stop-signal INT -- sh step"
    runbook = start(line, ASKS + WORKS)
    runbook.wait_for_step()
    (polity,) = children(runbook.pid)
    os.kill(polity, signal.SIGTERM)
    assert runbook.result() == 130

    runbook = start(line, ASKS + WORKS)
    runbook.wait_for_step()
    ask(node, "recall", role)
    assert runbook.result() == 122


@pytest.mark.parametrize(
    ("command", "step"),
    [
        ("guard --state fence --term 1 -- sh step", WORKS),
        ("run $role --slot-id 7 --retries 2 --retry-delay 0 -- sh step", ASKS + WORKS),
        ("run $role --leave-running -- sh step", f"sleep 600 & {ASKS}{WORKS}"),
        (f"run $role -- bash -c '{POLITY} run $role.inner -- sh step; true'", WORKS),
        ("watch $role --exec 'sh step'", WORKS),
    ],
    ids=["guard", "retries", "leave-running", "nested", "watch"],
)
def test_ctrl_c_ends_the_script_and_all_its_processes(start, node, role, command, step):
    ask(node, "elect", role)
    assert start(f"{POLITY} {command}", step).after(CTRL_C) == ENDS


def test_ctrl_c_ends_the_script_while_background_processes_linger(start):
    line = f"{POLITY} run $role --slot-id 7 --linger 600 --kill-grace 1 -- sh step"
    runbook = start(line, "sleep 600 & echo $$ >step.pid")
    step = runbook.wait_for_step()
    wait_for(lambda: not is_running(step), TIMEOUT_S, "the command to exit")
    assert runbook.after(CTRL_C) == ENDS


@pytest.mark.parametrize("command", ["elect a", "run a -- true", "drain", "doctor"])
def test_ctrl_c_ends_the_script_while_polity_waits(start, command):
    with listener() as (server, address):
        runbook = start(f"SERF_RPC_ADDR={address} {POLITY} {command}", "")
        server.settimeout(TIMEOUT_S)
        with server.accept()[0]:
            runbook.terminal.type(CTRL_C)
            assert runbook.result() == ENDS


def test_a_guarded_command_that_handles_ctrl_c_keeps_its_status(start):
    assert start(f"{POLITY} guard --state fence --term 1 -- sh step", HANDLES).after(CTRL_C) == 7


@pytest.mark.parametrize("typed", ["bash runbook", "exec bash runbook"], ids=["job", "session leader"])
@pytest.mark.parametrize("command", ["watch $role --exec 'sh step'", "guard --state a --term 1 -- sh step"])
def test_closing_the_terminal_leaves_no_process(start, node, role, command, typed):
    ask(node, "elect", role)
    runbook = start(f"exec {POLITY} {command}", WORKS, typed=typed)
    runbook.after(HANG_UP)
    assert not is_running(runbook.wait_for_step())
