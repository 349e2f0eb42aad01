"""Scripts on a terminal, with `polity run` compared to the real flock(1)."""

import os
import shlex
import signal
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import children, is_running, state_of
from tests.cluster.commands import VACANT, ask, founded
from tests.cluster.runs import pid_in
from tests.support.commands import listener
from tests.support.terminals import CTRL_BACKSLASH, CTRL_C, CTRL_Z, TIMEOUT_S, LoginShell

pytestmark = pytest.mark.slow

POLITY = f"{shlex.quote(sys.executable)} -m polity_cli"
MANUAL = Path(__file__).parents[2] / "docs/reference/locks.md"
HANG_UP = "hang-up"
ENDS = "the script ends"

WORKS = "echo $$ >step.pid; exec head -n 1 finish"
ASKS = 'read answer; [ "$answer" = yes ] || exit 9; '
LOOPS = "echo $$ >step.pid; while :; do sleep 0.05; done"
HANDLES = f"trap 'exit 7' INT; {LOOPS}"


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
        ASKS + HANDLES, CTRL_C, (ENDS, ENDS), (7, 7), "The command has the terminal, and handles"
    ),
    "ctrl-backslash": Scenario(WORKS, CTRL_BACKSLASH, (131, ENDS)),
    "ctrl-backslash after reading": Scenario(ASKS + WORKS, CTRL_BACKSLASH, (131, ENDS)),
    "hang-up": Scenario(WORKS, HANG_UP, (ENDS, ENDS)),
    "hang-up after reading": Scenario(ASKS + WORKS, HANG_UP, (ENDS, ENDS)),
    "closed pipe": Scenario("echo $$ >step.pid; exec yes", None, (141, 141), typed="{shell} runbook | true"),
    "reading": Scenario(ASKS + "echo $$ >step.pid", None, (0, 0)),
    "status 130 without a key": Scenario(ASKS + "echo $$ >step.pid; exit 130", None, (130, 130)),
    "sigint without a key": Scenario("echo $$ >step.pid; kill -INT $$", None, (130, 130)),
    "sigint without a key after reading": Scenario(
        ASKS + "echo $$ >step.pid; kill -INT $$", None, (130, 130), (ENDS, ENDS), "dies from `kill -INT`"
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


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("tool", "reads", "suspends_script", "suspends_command"),
    [
        ("flock", False, True, True),
        ("flock", True, True, True),
        ("polity", False, True, False),
        ("polity", True, False, False),
    ],
)
def test_ctrl_z_suspends_the_command_only_with_flock(
    start, shell, tool, reads, suspends_script, suspends_command
):
    runbook = start(LINES[tool], ASKS + WORKS if reads else WORKS, shell)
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
    assert start(f"{POLITY} run $role -- sh -c 'read first; {inner}'", step).after("yes\n") == 0
    runbook = start(f"{POLITY} run $role -- {inner}", step)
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
