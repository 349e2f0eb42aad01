"""Scripts on a terminal, with `polity run` compared to the real flock(1)."""

import os
import shlex
import shutil
import signal
import sys
import time
from contextlib import ExitStack, closing, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.run.process.command import EXIT_AFTER_SIGNAL_S
from polity_cli.system.process_stat import stat_field
from polity_cli.system.processes import children, family, is_running, signal_all, state_of
from polity_cli.system.signals import SAME_REQUEST_S
from tests.real.cluster.commands import VACANT, ask, bootstrapped
from tests.real.cluster.runs import TIGHT, clock, last_alive, pid_in, start_of_successor
from tests.support.commands import listener
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY
from tests.support.releases import LATEST, exported, install, replace_package, use
from tests.support.terminals import CTRL_BACKSLASH, CTRL_C, CTRL_Z, TIMEOUT_S, LoginShell

pytestmark = pytest.mark.slow

POLITY = f"{shlex.quote(sys.executable)} -m polity_cli"
MANUAL = Path(__file__).parents[3] / "docs/reference/locks.md"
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

    def see(self, text):
        self.terminal.see(text)
        if text == "Stopped":
            # The shell reports only its own child. A reader that has yet to stop would take the next key.
            self.wait_until_asleep()

    def wait_until_asleep(self):
        wait_for(lambda: {"R", "D"}.isdisjoint(map(state_of, family(self.pid))), TIMEOUT_S, "the job to rest")

    def finish_step(self):
        self._finish.write(b"\n")

    def send(self, event):
        if event == HANG_UP:
            self.terminal.hang_up()
        elif event:
            self.terminal.type(event)

    def after(self, event):
        self.wait_for_step()
        self.send(event)
        return self.result()

    def signals(self):
        """Wait until no process is left, and return the signals that CLEANS_UP has received."""
        self.terminal.wait_until_idle()
        return (self._folder / "signals").read_text().split()

    def result(self):
        """Wait until no process is left. Return the status with which the script continued, or ENDS."""
        self.terminal.wait_until_idle()
        wait_for(lambda: not is_running(self.pid), TIMEOUT_S, "a script that has replaced the shell")
        status = self._folder / "status"
        return int(status.read_text()) if status.exists() else ENDS


@pytest.fixture
def node(shared_cluster):
    return bootstrapped(shared_cluster(1, voters="agent"), "--min-votes", "1").nodes[0]


@pytest.fixture
def role(tmp_path):
    return tmp_path.name


@pytest.fixture
def start(node, role, tmp_path_factory):
    with ExitStack() as stack:

        def start(line, step, shell="bash", typed="{shell} runbook", node=node):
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
        f"foreground {name}": Scenario(IN_FOREGROUND, None, (0, 0), typed=typed)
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


SUDO = "sudo --preserve-env"
PROMPTS = 'echo Proceed >&2; read answer; [ "$answer" = yes ] && touch confirmed'
ANSWER = (("Proceed", "yes\n"),)
SUSPEND = (("Proceed", CTRL_Z), ("Stopped", "fg\nyes\n"))
UNTIL_STARTED = "until [ -s step.pid ]; do sleep 0.05; done"
CONFIRMED = "; [ -e confirmed ]"
MAKE = """printf 'all: a b\\na:;@%s sh step\\nb:;@%s sh step\\n' "{lock}" "{inner}" >Makefile; make -j2"""


class Dialogue(NamedTuple):
    """A script that must have the same `result` with both tools."""

    line: str
    """`{lock}` and `{inner}` stand for two different locks."""
    step: str = PROMPTS
    keys: tuple = ANSWER
    """Pairs of a text to wait for and what to type then."""
    result: int | str = 0
    typed: str = "dash runbook"
    needs: str = "sh"


DIALOGUES = {
    "ctrl-c in a locked shell": Dialogue(
        "{lock} env PS1='locked$?' dash -i",
        "",
        (("locked0", "tpyo"), ("tpyo", CTRL_C), ("locked130", "exit 0\n")),
    ),
    "caller prompts": Dialogue(
        f"{{lock}} sh step </dev/tty & {UNTIL_STARTED}; {PROMPTS}; echo >finish; wait{CONFIRMED}", WORKS
    ),
    "caller works": Dialogue(
        "trap 'echo >finish; exit' INT; env --default-signal {lock} sh step </dev/tty & wait",
        f"trap '' INT; echo Proceed; {WORKS}",
        (("Proceed", CTRL_C),),
        ENDS,
    ),
    "caller dies first": Dialogue(
        f"{{lock}} sh step </dev/tty & {UNTIL_STARTED}; exit",
        "echo $$ >step.pid; read _ <finish; read answer; echo $? >status",
        (),
        1,
        "dash runbook; echo >finish",
    ),
    "sudo outside": Dialogue(f"{SUDO} {{lock}} sh step", needs="sudo"),
    "sudo outside and tee": Dialogue(f"{SUDO} {{lock}} sh step | tee log{CONFIRMED}", needs="sudo"),
    "sudo inside": Dialogue(f"{{lock}} {SUDO} sh step", needs="sudo"),
    "sudo inside and tee": Dialogue(f"{{lock}} {SUDO} sh step | tee log{CONFIRMED}", needs="sudo"),
    "tee": Dialogue(f"{{lock}} sh step | tee log{CONFIRMED}"),
    "less": Dialogue("{lock} sh step | less", "echo Proceed; exec yes", (("Proceed", "q"),), needs="less"),
    "prompt and pager": Dialogue(
        "{lock} sh step | (read _; echo More; read key </dev/tty; echo >finish)",
        f"{PROMPTS}; echo; {WORKS}",
        (*ANSWER, ("More", "q\n")),
    ),
    "nested": Dialogue("{lock} {inner} sh step"),
    "nested and redirected": Dialogue("{lock} {inner} sh step >log"),
    "ctrl-z and fg": Dialogue("{lock} sh step", keys=SUSPEND),
    "ctrl-z and fg without a script": Dialogue("exec {lock} sh step", f"{PROMPTS}; echo $? >status", SUSPEND),
    "ctrl-z and fg in nested locks": Dialogue("{lock} {inner} sh step", keys=SUSPEND),
    "ctrl-z in an editor": Dialogue(
        "{lock} vim.tiny -u NONE step", keys=(("Proceed", CTRL_Z), ("Stopped", "fg\n:q\n")), needs="vim.tiny"
    ),
    "ctrl-z without a shell": Dialogue(
        "{lock} sh step", keys=(("Proceed", CTRL_Z), ("^Z", "yes\n")), typed="exec dash runbook"
    ),
    "command substitution": Dialogue('[ "$({lock} sh step)" = yes ]', f"{PROMPTS}; echo $answer"),
    "prompt in the background": Dialogue(
        "{lock} sh step", keys=(("Stopped", "fg\nyes\n"),), typed="set -b; dash runbook &"
    ),
    "nohup": Dialogue(
        "{lock} sh step",
        "echo Proceed >/dev/tty; while true </dev/tty; do sleep 0.1; done; sleep 1",
        (("Proceed", HANG_UP),),
        typed="nohup dash runbook &",
    ),
    "closed terminal after ctrl-z": Dialogue(
        "{lock} sh step", keys=(("Proceed", CTRL_Z), ("Stopped", HANG_UP)), result=ENDS
    ),
    "make -j": Dialogue(MAKE, IN_FOREGROUND, (), needs="make"),
    "make -j and ctrl-c": Dialogue(
        MAKE, f"echo Proceed; {WORKS}", (("Proceed", CTRL_C),), ENDS, needs="make"
    ),
    "kill 0": Dialogue("{lock} sh step", "kill 0", (), ENDS),
    "kill 0 under setsid": Dialogue("setsid -w {lock} sh step || [ -e confirmed ]", f"{PROMPTS}; kill 0"),
    "timeout as the command": Dialogue("{lock} timeout 600 sh step", IN_FOREGROUND, (), 1),
    "prompt after ctrl-c has ended the caller": Dialogue(
        "{lock} sh step",
        f"trap 'read _ <finish; read answer; echo $? >status; exit' INT; echo Proceed; {LOOPS}",
        (("Proceed", CTRL_C), ("^C", "echo >finish\n")),
        1,
        "flock outer dash runbook",
    ),
}
LOCKS = {
    "flock": {"lock": "flock lock", "inner": "flock inner"},
    "polity": {"lock": f"{POLITY} run $role --", "inner": f"{POLITY} run $role.inner --"},
}


def demand_program(name):
    demand(None if shutil.which(name) else f"there is no {name} here; `scripts/setup --all` installs it")
    demand("sudo may ask for a password" if name == "sudo" and os.geteuid() else None)


@pytest.mark.parametrize("tool", LOCKS)
@pytest.mark.parametrize("dialogue", DIALOGUES.values(), ids=DIALOGUES)
def test_a_dialogue_goes_as_with_flock(start, dialogue, tool):
    demand_program(dialogue.needs)
    runbook = start(dialogue.line.format(**LOCKS[tool]), dialogue.step, typed=dialogue.typed)
    for text, keys in dialogue.keys:
        runbook.see(text)
        runbook.send(keys)
    assert runbook.result() == dialogue.result, runbook.terminal.screen


class StopRequest(NamedTuple):
    line: str
    event: str | None
    """None lets timeout(1) expire."""
    signal: str
    typed: str = "bash runbook"
    may_repeat: bool = False


STOP_REQUESTS = {
    "ctrl-c": StopRequest("{lock}", CTRL_C, "SIGINT"),
    "ctrl-c with redirected input": StopRequest("{lock} </dev/null", CTRL_C, "SIGINT"),
    "ctrl-c in nested locks": StopRequest("{inner} {lock}", CTRL_C, "SIGINT"),
    "hang-up": StopRequest("{lock}", HANG_UP, "SIGHUP", may_repeat=True),  # from bash and from the kernel
    "hang-up of a script": StopRequest("{lock}", HANG_UP, "SIGHUP", "exec bash runbook"),
    "hang-up of nested locks": StopRequest("exec {inner} {lock}", HANG_UP, "SIGHUP", "exec bash runbook"),
    "hang-up of the session leader": StopRequest("exec {lock}", HANG_UP, "SIGHUP", "exec bash runbook"),
    "timeout": StopRequest("exec timeout 600 {lock}", None, "SIGTERM", may_repeat=True),
    "timeout with setsid": StopRequest("exec setsid -w timeout 600 {lock}", None, "SIGTERM"),
}


@pytest.mark.parametrize("stop", STOP_REQUESTS.values(), ids=STOP_REQUESTS)
def test_one_request_to_stop_arrives_as_one_signal(start, stop):
    received = {}
    for tool, lock in LINES.items():
        runbook = start(stop.line.format(lock=lock, inner=LOCKS[tool]["inner"]), CLEANS_UP, typed=stop.typed)
        runbook.wait_for_step()
        if stop.event is None:
            (timeout,) = children(runbook.pid) if "setsid" in stop.line else [runbook.pid]
            os.kill(timeout, signal.SIGALRM)
        runbook.after(stop.event)
        received[tool] = runbook.signals()
    assert set(received["polity"]) == set(received["flock"]) == {stop.signal}
    assert stop.may_repeat or len(received["polity"]) == 1


@pytest.mark.parametrize("name", ["SIGINT", "SIGHUP", "SIGTERM"])
def test_a_signal_to_polity_reaches_a_nested_command_once_and_spares_the_pipeline(start, name):
    runbook = start(f"{LOCKS['polity']['inner']} {LINES['polity']} | cat", CLEANS_UP)
    runbook.wait_for_step()
    os.kill(next(children(runbook.pid)), signal.Signals[name])
    assert (runbook.signals(), runbook.result()) == ([name], 0)


COUNTS_KEYS = """
import signal
keys = {signal.SIGINT, signal.SIGQUIT}
signal.pthread_sigmask(signal.SIG_BLOCK, keys)
print("ready")
signal.sigwaitinfo(keys)
print("received")
open("finish").readline()
print("repeats:", len(signal.sigpending()), "in all")
"""


@pytest.mark.parametrize(
    ("line", "key"),
    [("{}", CTRL_C), ("{}", CTRL_BACKSLASH), (f"{SUDO} {{}} | tee -i log", CTRL_C)],
    ids=["ctrl-c", "ctrl-backslash", "sudo and tee"],
)
def test_a_handled_key_is_not_forwarded_and_the_lock_is_kept(start, node, role, line, key):
    if SUDO in line:
        demand_program("sudo")
    step = f"echo $PPID >step.pid; exec {shlex.join([sys.executable, '-uc', COUNTS_KEYS])}"
    runbook = start(line.format(f"{POLITY} run $role --wait --lease 60 -- sh step"), step)
    watchdog = runbook.wait_for_step()
    runbook.terminal.see("ready")
    for thread in os.listdir(f"/proc/{stat_field(watchdog, 4)}/task"):
        with suppress(OSError):  # it has ended
            assert stat_field(int(thread), 32) & 1 << (signal.SIGINT - 1), "this thread could take a key"
    os.kill(watchdog, signal.SIGSTOP)  # or a forwarded signal could merge with the pending key
    runbook.send(key)
    runbook.terminal.see("received")
    os.kill(watchdog, signal.SIGCONT)
    assert ask(node, "who", role).data["holder"] == node.name
    runbook.finish_step()
    runbook.terminal.see("in all")
    assert "repeats: 0" in runbook.terminal.screen
    assert runbook.result() == 0


@pytest.mark.parametrize("tool", LINES)
@pytest.mark.parametrize("pipe", [pytest.param("", marks=pytest.mark.release), " | tee log"])
def test_ansible_waits_for_a_confirmation(start, tmp_path, tool, pipe):
    demand(None if find_spec("ansible") else "there is no Ansible here; `scripts/setup --all` installs it")
    playbook = tmp_path / "drop.yml"
    tasks = f"[pause: {{prompt: Proceed}}, raw: touch {tmp_path}/dropped]"
    playbook.write_text(f"- {{hosts: localhost, gather_facts: false, tasks: {tasks}}}")
    # Without -u, the prompt would stay in Python's buffer when the output is a pipe.
    ansible = f"LC_ALL=C.UTF-8 ANSIBLE_HOME={tmp_path} {shlex.quote(sys.executable)} -u -m ansible playbook"
    runbook = start(LINES[tool] + pipe, f"{ansible} -i localhost, -c local {playbook}")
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
    again = f"sleep 0.5; echo sure?; read answer; echo $answer >{tmp_path}/answer; exit 0"
    runbook = start(LINES["polity"], f"trap '{again}' INT; {LOOPS}")
    runbook.wait_for_step()
    runbook.terminal.type(CTRL_C)
    runbook.terminal.see("sure?")
    assert runbook.after("no\n") == 0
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


def test_a_command_with_a_health_check_is_interactive(start):
    assert start(f"{POLITY} run $role --health-cmd true -- sh step", IN_FOREGROUND).result() == 0


@pytest.mark.parametrize(
    "line",
    [
        f"{POLITY} run $role -- sh -c 'kill -KILL $PPID; sleep 600'",
        f"{POLITY} run $role -- sh -mc 'sh -c \"kill -KILL $$\"; true'",
        f"cp /bin/true busy; {POLITY} run $role -- ./busy 3>>busy",
    ],
    ids=["watchdog killed", "nested shell killed", "not started"],
)
def test_the_script_gets_the_terminal_back_after_a_failure(start, line):
    assert start(f"{line} && exit; sh step", IN_FOREGROUND).result() == 0


def test_a_recall_kills_a_suspended_command_before_a_successor_starts(start, shared_cluster, role, tmp_path):
    n1, n2, _ = bootstrapped(shared_cluster(3, voters="agent")).nodes
    first = tmp_path / "first"
    line = f"{POLITY} run $role {shlex.join(TIGHT)} -- sh step"
    runbook = start(line, f"setsid -w {shlex.join(clock(first))}; true", node=n1)
    pid_in(first)
    runbook.send(CTRL_Z)
    runbook.see("Stopped")
    assert start_of_successor(n2, role, tmp_path / "next") > last_alive(first)
    assert state_of(runbook.pid) == "T"
    runbook.send("fg\n")
    assert runbook.result() == 122


LEASE_S = 4
WAITS = "echo $$ >step.pid; echo Proceed >&2; read _ <finish; sleep 0.5"
IGNORES_CTRL_Z = "env --ignore-signal=TSTP"
# `hidepid` does not apply to group 0.
MOUNT_PROC = 'mount -t proc -o hidepid=2 proc /proc && exec setpriv --regid 65534 --clear-groups "$@"'
HIDEPID = shlex.join(["unshare", "--mount", "sh", "-c", MOUNT_PROC, "-", *AS_NOBODY])
STOPPED = {"bash": "Stopped", "zsh": "suspended"}
FG, BG = "fg; echo status=$?\n", "bg; wait %1; echo status=$?\n"
CTRL_T, CTRL_X = "\x14", "\x18"
NANO = "echo $$ >step.pid; exec nano --ignorercfiles text"
"""It suspends the whole job with SIGSTOP."""
LOOP = "n=0; for i in $(seq $wait); do sleep 1; n=$i; done; echo missed=$((wait - n))", "missed=0"
ALWAYS_LISTED = "sleep $wait; jobs -s >listed; echo listed=$(wc -l <listed)", "listed=1"
KILLS_CURRENT_JOB = (
    "sh -c 'echo $$ >other; kill -TSTP $$'\n"
    "sleep $wait; kill -9 %%; sleep 1; kill -0 $(cat other); echo gone=$?",
    "gone=1",
)


class Suspension(NamedTuple):
    """A line for an interactive shell, which must keep its locks during a long Ctrl-Z."""

    line: str
    keys: str = FG
    """What the user types afterwards."""
    shown: str = "status=0"
    step: str = WAITS
    step_state: str = "T"
    suspend_keys: str = CTRL_Z
    meanwhile: tuple[str, str] | None = None
    """A line to type during the suspension, and what it must print. `$wait` is longer than a lease."""


SUSPENSIONS = {
    "fg": Suspension("{lock} sh step"),
    "bg": Suspension("{lock} sh step", BG),
    "exit": Suspension("{lock} sh step", "exit\n", " jobs."),
    "prompt": Suspension("{lock} sh step", f"{FG}yes\n", step=f"echo $$ >step.pid; {PROMPTS}"),
    "script": Suspension("sh -c '{lock} sh step; exit $?'"),
    "pipeline": Suspension("{lock} sh step | tee log"),
    "pipeline and bg": Suspension("{lock} sh step | tee log", BG),
    "editor": Suspension("{lock} sh step", f"{FG}:q\n", step="echo $$ >step.pid; exec vim.tiny -u NONE text"),
    "nano": Suspension("{lock} sh step", step=NANO, suspend_keys=CTRL_T + CTRL_Z),
    "nano and a loop": Suspension("{lock} sh step", step=NANO, suspend_keys=CTRL_T + CTRL_Z, meanwhile=LOOP),
    "loop": Suspension("{lock} sh step", meanwhile=LOOP),
    "pipeline and a loop": Suspension("{lock} sh step | tee log", meanwhile=LOOP),
    "jobs": Suspension("{lock} sh step", meanwhile=ALWAYS_LISTED),
    "current job": Suspension("{lock} sh step", meanwhile=KILLS_CURRENT_JOB),
    "nested": Suspension("{lock} {inner} sh step"),
    "nested and bg": Suspension("{lock} {inner} sh step", BG),
    "sudo outside": Suspension(f"{SUDO} {{lock}} sh step"),
    "sudo outside and bg": Suspension(f"{SUDO} {{lock}} sh step", BG),
    "sudo outside a script": Suspension(f"{SUDO} sh -c '{{lock}} sh step; exit $?'"),
    "sudo inside": Suspension(f"{{lock}} {SUDO} sh step"),
    "another user's command": Suspension(f"{shlex.join(AS_NOBODY)} {{lock}} {{sudo}} sh step", BG),
    "hidepid": Suspension(f"{HIDEPID} {{lock}} {{sudo}} sh step"),
    "hidepid and nested": Suspension(f"{HIDEPID} {{lock}} {{inner}} {{sudo}} sh step"),
    "first process ignores it": Suspension(
        f"{{lock}} {IGNORES_CTRL_Z} sh -c 'env --default-signal sh step; exit $?'"
    ),
    "command ignores it": Suspension(f"{{lock}} {IGNORES_CTRL_Z} sh step | tee log", step_state="S"),
    "health check": Suspension("{checked} sh step"),
}


class TypedJob:
    """A line that is typed into an interactive shell, and that runs the file `step`."""

    def __init__(self, terminal, folder, finish, shell):
        self.terminal = terminal
        self.folder = folder
        self.step = pid_in(folder / "step.pid")
        self._finish = finish
        self._shell = shell
        terminal.see("Proceed")

    def suspend(self, keys=CTRL_Z):
        self.terminal.type(keys)
        self.terminal.see(STOPPED[self._shell])

    def finish_step(self):
        self._finish.write(b"\n")

    def proxy(self):
        """The `polity run` process that the user started."""
        pid, found = self.step, None
        while pid != os.getpid():
            if b"polity_cli" in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                found = pid
            pid = stat_field(pid, 4)
        return found

    def runner(self):
        (runner,) = children(self.proxy())
        return runner


@pytest.fixture
def type_job(node, tmp_path_factory):
    with ExitStack() as stack:

        def type_job(line, step=WAITS, shell="bash", node=node):
            folder = tmp_path_factory.mktemp("job")
            folder.chmod(0o777)
            (folder / "step").write_text(step)
            (folder / "text").write_text("Proceed\n")
            os.mkfifo(folder / "finish")
            finish = stack.enter_context((folder / "finish").open("r+b", buffering=0))
            terminal = stack.enter_context(closing(LoginShell(shell, folder, node.env)))
            terminal.type(f"{line}\n")
            if line.endswith("| tee log"):
                # The step can prompt first. If tee starts after Ctrl-Z, the job never stops completely.
                wait_for((folder / "log").exists, TIMEOUT_S, "tee to start")
            return TypedJob(terminal, folder, finish, shell)

        yield type_job


def suspended_roles(node):
    problems = ask(node, "status").data["work"]["problems"]
    return {problem["role"] for problem in problems if problem["kind"] == "suspended"}


@pytest.fixture
def suspension_failures(type_job, node, role, sudo):
    """Runs the rows side by side, so that they share the wait, and returns what went wrong in each."""

    def suspension_failures(shell, polity=None):
        for program in (shell, "sudo", "vim.tiny", "nano"):
            demand_program(program)
        wait_s = 2 * LEASE_S if polity else 1
        jobs, roles = {}, {}
        for number, (name, row) in enumerate(SUSPENSIONS.items()):
            locks = LOCKS["flock"] | {"checked": "flock lock"}
            if polity:
                run = f"{polity} run --lease {LEASE_S} {role}.{number}"
                checked = f"{run} --health-cmd true --health-interval 1 --"
                locks = {"lock": f"{run} --", "inner": f"{run}.inner --", "checked": checked}
            roles[name] = {f"{role}.{number}", *[f"{role}.{number}.inner"] * ("{inner}" in row.line)}
            jobs[name] = type_job(row.line.format(sudo=sudo, **locks), row.step, shell)
            jobs[name].suspend(row.suspend_keys)
            if row.meanwhile:
                jobs[name].terminal.type(f"wait={wait_s}\n{row.meanwhile[0]}\necho finished$wait\n")

        time.sleep(1.5 * wait_s)
        suspended = suspended_roles(node)
        failures = {}
        for name, row in SUSPENSIONS.items():
            try:
                check_suspended(jobs[name], row, wait_s)
                if polity:
                    assert suspended & roles[name] == (roles[name] if row.step_state == "T" else set())
                resume(jobs[name], row)
            except AssertionError as error:
                failures[name] = str(error)
        for name, row in SUSPENSIONS.items():
            try:
                if name not in failures:
                    check_finished(jobs[name], row)
            except AssertionError as error:
                failures[name] = str(error)
        return failures

    return suspension_failures


def check_suspended(job, row, wait_s):
    if row.meanwhile:
        job.terminal.see(f"finished{wait_s}")
        assert row.meanwhile[1] in job.terminal.screen
        lines = job.terminal.screen.splitlines()
        notices = [line for line in lines if ">other" not in line and any(map(line.count, STOPPED.values()))]
        assert len(notices) == 1
    assert state_of(job.step) == row.step_state


def resume(job, row):
    job.terminal.type(row.keys)
    if row.step == NANO:
        job.terminal.type(CTRL_X)
    if row.step_state == "T":
        job.finish_step()


def check_finished(job, row):
    job.finish_step()
    job.terminal.see(row.shown)
    assert "polity:" not in job.terminal.screen


@pytest.mark.parametrize("polity", [None, POLITY], ids=LOCKS)
@pytest.mark.parametrize("shell", STOPPED)
def test_a_long_suspension_goes_as_with_flock(suspension_failures, shell, polity):
    assert suspension_failures(shell, polity) == {}


def test_a_lock_is_shown_as_suspended_whenever_one_of_its_processes_is_stopped(type_job, node, role):
    demand_program("sudo")
    lines = {
        "step": "{} sh -c 'sh step; true'",
        "session": "{} setsid -w sh step",
        "sudo-inside": f"{{}} {SUDO} sh step",
        "sudo-outside": f"{SUDO} {{}} sh step",
        "closed": "env --ignore-signal=HUP {} sh step",
    }
    jobs = {name: type_job(line.format(f"{POLITY} run {role}.{name} --")) for name, line in lines.items()}
    roles = {f"{role}.{name}" for name in jobs}
    pids = [pid for job in jobs.values() for pid in family(job.proxy())]
    shell = os.getsid(jobs["closed"].step)
    jobs["closed"].terminal.hang_up()
    wait_for(lambda: not is_running(shell), TIMEOUT_S, "the shell to exit")
    assert not roles & suspended_roles(node)
    signal_all([job.step for job in jobs.values()], signal.SIGSTOP)
    wait_for(lambda: roles <= suspended_roles(node), TIMEOUT_S, "the status to show that")
    signal_all(pids, signal.SIGCONT)
    wait_for(lambda: not roles & suspended_roles(node), TIMEOUT_S, "the status to be clear")


def test_a_signal_to_a_suspended_proxy_alone_takes_effect_after_fg(type_job, role):
    job = type_job(f"{POLITY} run {role} -- sh step", f"trap 'exit 7' TERM; {WAITS}")
    job.suspend()
    os.kill(job.proxy(), signal.SIGTERM)
    job.terminal.type(FG)
    job.terminal.see("status=7")


def test_ctrl_z_suspends_a_run_that_is_waiting(type_job, start, node, role):
    holder = type_job(f"{POLITY} run {role} -- sh step")
    waiter = start(f"{POLITY} run $role --wait -- sh step", "echo $$ >step.pid")
    waiter.see("standing by")
    waiter.send(CTRL_Z)
    waiter.see("Stopped")
    holder.finish_step()
    holder.terminal.wait_until_idle()
    assert set(map(state_of, family(waiter.pid))) == {"T"}
    waiter.send("fg\n")
    assert waiter.result() == 0


def test_whatever_stops_a_command_also_stops_a_suspended_one(type_job, node, role):
    causes = {
        "recall": "",
        "signal": "",
        "kill-job": "",
        "killed": "",
        "time": "--max-runtime 5",
        "health": "--health-cmd '! [ -e sick ]' --health-interval 0.5 --health-retries 1",
    }
    # Without the runner, the stopped group is orphaned, and the kernel sends it HUP.
    step = f"trap 'touch cleaned; exit 7' TERM HUP; {WAITS}"
    jobs = {}
    for cause, options in causes.items():
        jobs[cause] = type_job(f"{POLITY} run {role}.{cause} --check 1 --grace 6 {options} -- sh step", step)
        jobs[cause].suspend()
    ask(node, "recall", f"{role}.recall")
    os.kill(jobs["signal"].runner(), signal.SIGTERM)
    os.kill(jobs["killed"].proxy(), signal.SIGKILL)
    jobs["kill-job"].terminal.type("kill %1\n")
    (jobs["health"].folder / "sick").touch()
    for cause, job in jobs.items():
        job.terminal.wait_until_idle()
        assert (job.folder / "cleaned").exists(), cause
        assert ask(node, "who", f"{role}.{cause}").code == VACANT
        job.terminal.type("true; echo over$?\n")
        job.terminal.see("over0")
        assert "quorum" not in job.terminal.screen + node.polity("log", f"{role}.{cause}").stdout


def test_a_command_that_ends_while_its_job_is_suspended_releases_the_role(type_job, node, role):
    job = type_job(f"{POLITY} run {role} --lease 600 -- {IGNORES_CTRL_Z} sh step")
    job.suspend()
    job.finish_step()
    job.terminal.wait_until_idle()
    assert ask(node, "who", role).code == VACANT


def test_a_suspended_command_is_stopped_without_a_quorum(type_job, node, role):
    job = type_job(f"{POLITY} run {role} {shlex.join(TIGHT)} -- sh step")
    job.suspend()
    node.pause_voter()
    try:
        wait_for(lambda: not is_running(job.step), 15, "the command to be stopped")
        job.terminal.see("no quorum has confirmed it for 3 s. The command is being stopped")
    finally:
        node.resume()


def test_a_suspended_job_keeps_its_lock_next_to_the_latest_release(type_job, cluster, role, tmp_path):
    nodes = cluster(3, voters="agent")
    new, old, other = bootstrapped(nodes, "--min-votes", "2").nodes
    install(old, exported(LATEST, tmp_path))
    job = type_job(f"{POLITY} run {role} --lease {LEASE_S} -- sh step", node=new)
    job.suspend()
    contender = old.polity("run", role, "--take-over", "--wait-for", str(2 * LEASE_S), "--", "true")
    assert contender.returncode == 3, contender.stderr
    assert "its command is suspended" in old.polity("status").stdout
    shown = other.polity("status").stdout
    assert f"n1 holds {role} (term 1), but its command is suspended" in shown
    assert [role, "suspended", "n1"] in [line.split()[:3] for line in shown.splitlines()]
    hint = shown.partition("stop the command with `polity ")[2].partition("`")[0]
    assert other.polity(*hint.split()).returncode == 0
    job.terminal.wait_until_idle()


def test_a_cluster_upgrades_node_by_node_under_a_suspended_lock(type_job, cluster, role, tmp_path):
    lease_s = 15
    files = exported(LATEST, tmp_path)
    nodes = cluster(3, voters="agent", env={"PYTHONPATH": str(files), "PYTHONSAFEPATH": "1"}).nodes
    holder, other, last = nodes
    assert holder.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
    installed = {node.name: shutil.copytree(files, tmp_path / node.name) for node in nodes}
    use(holder, installed[holder.name])
    job = type_job(f"{POLITY} run {role} --lease {lease_s} -- sh step", node=holder)
    job.suspend()
    for node in (other, holder, last):
        replace_package(installed[node.name])
        install(node, installed[node.name])
        wait_for(lambda: role in suspended_roles(other), TIMEOUT_S, "the status to show the lock")
    contender = other.polity("run", role, "--take-over", "--wait-for", str(lease_s + 1), "--", "true")
    assert (contender.returncode, state_of(job.step)) == (3, "T"), contender.stderr
    job.terminal.type(FG)
    job.finish_step()
    job.terminal.see("status=0")
    assert ask(other, "who", role).code == VACANT


def test_a_command_may_clean_up_after_ctrl_c_has_made_python_kill_the_runner(start):
    caller = "import subprocess, sys; subprocess.run(sys.argv[1:])"
    line = f"exec {shlex.join([sys.executable, '-c', caller])} {LINES['polity']}"
    runbook = start(line, f"exec {shlex.join([sys.executable, '-c', TOOL])}")
    runbook.after(CTRL_C)
    assert runbook.signals() == ["SIGINT"]


def test_killing_the_whole_job_stops_its_daemons_and_releases_the_role(start, node, role):
    runbook = start(LINES["polity"], f"setsid -w sh -c '{WORKS}'; true")
    runbook.wait_for_step()
    os.killpg(runbook.pid, signal.SIGKILL)
    assert runbook.result() == ENDS
    assert ask(node, "who", role).code == VACANT


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use su without a password")
def test_ctrl_c_stops_a_silent_step_under_su_despite_leave_running(start):
    silent = "trap : TERM; sh step </dev/null >/dev/null 2>&1; true"
    su = f"su nobody --shell /bin/sh --command '{silent}'"
    runbook = start(f"chmod 777 .; {POLITY} run $role --leave-running -- {su}", WORKS)
    step = runbook.wait_for_step()
    runbook.send(CTRL_C)
    runbook.result()
    assert not is_running(step)


@pytest.mark.parametrize(("prefix", "status"), [("", "SIGINT"), ("setsid -w", "SIGTERM")])
def test_a_process_left_running_gets_later_keys_unless_polity_has_its_own_session(start, prefix, status):
    line = f"{prefix} {POLITY} run $role --leave-running -- sh step; echo Next; read _"
    runbook = start(line, f"{CLEANS_UP} & {UNTIL_STARTED}")
    runbook.terminal.see("Next")
    runbook.send(CTRL_C)
    if prefix:
        runbook.terminal.see("^C")
        os.kill(runbook.wait_for_step(), signal.SIGTERM)
    assert runbook.signals() == [status]


@pytest.mark.parametrize("options", ["", "--leave-running"])
def test_the_script_gets_the_terminal_back(start, options):
    runbook = start(f"{POLITY} run $role {options} -- sh step && read more", ASKS + "echo $$ >step.pid")
    assert runbook.after("more\n") == 0


def test_a_hang_up_that_a_wrapper_relays_to_polity_alone_is_forwarded(start):
    line = f"exec timeout --foreground 600 {LINES['polity']}"
    runbook = start(line, CLEANS_UP, typed="exec {shell} runbook")
    runbook.after(HANG_UP)
    assert runbook.signals() == ["SIGHUP"]


COUNTS_HANG_UPS = """
import os, pathlib, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP, signal.SIGUSR1])
pathlib.Path("step.pid").write_text(f"{os.getpid()}\\n")
while True:
    number = signal.sigwaitinfo([signal.SIGHUP, signal.SIGUSR1]).si_signo
    with open("signals", "a") as file:
        print(signal.Signals(number).name, file=file)
"""


@pytest.mark.parametrize("target", ["proxy", "runner", "outer lock"])
def test_a_sighup_after_a_logout_is_forwarded(start, target):
    outer = LOCKS["polity"]["inner"] if target == "outer lock" else ""
    step = f"exec {shlex.quote(sys.executable)} -c {shlex.quote(COUNTS_HANG_UPS)}"
    runbook = start(f"{outer} {LINES['polity']}", step, typed="exec bash runbook")
    log = Path(os.readlink(f"/proc/{runbook.wait_for_step()}/cwd"), "signals")
    (polity,) = children(runbook.pid)
    if target == "runner":
        (polity,) = children(polity)

    def wait_for_signals(count):
        wait_for(lambda: log.exists() and len(log.read_text().split()) >= count, TIMEOUT_S, "the signal")

    runbook.send(HANG_UP)
    wait_for_signals(1)
    os.kill(polity, signal.SIGUSR1)  # it would follow a second copy of the hang-up
    wait_for_signals(2)
    time.sleep(2 * SAME_REQUEST_S)
    os.kill(polity, signal.SIGHUP)
    wait_for_signals(3)
    assert log.read_text().split() == ["SIGHUP", "SIGUSR1", "SIGHUP"]


@pytest.mark.parametrize("event", [CTRL_C, HANG_UP], ids=["ctrl-c", "hang-up"])
def test_a_server_that_is_left_running_survives_an_interruption(start, node, role, event):
    line = f"{POLITY} run $role --leave-running -- sh step"
    runbook = start(line, f"setsid sh -c '{WORKS}' & wait")
    server = runbook.wait_for_step()
    runbook.send(event)
    wait_for(lambda: ask(node, "who", role).code == VACANT, TIMEOUT_S, "the release")
    assert is_running(server)


def test_a_process_left_running_does_not_keep_the_role_if_polity_dies_during_the_release(start, node, role):
    program = (
        "import os; from polity_cli.roles.run.held_role import HeldRole; "
        "from polity_cli.cli.main import main; "
        "from polity_cli.system.processes import children, signal_all; "
        "from polity_cli.system.process_stat import has_name; "
        'watchdogs = lambda: [pid for pid in children(os.getpid()) if not has_name(pid, b"sleep")]; '
        "HeldRole.release = lambda *_, **__: signal_all([*watchdogs(), os.getpid()], 9); main()"
    )
    line = f"{shlex.quote(sys.executable)} -c '{program}' run $role --leave-running -- sh step"
    daemon = start(line, "sleep 600 & echo $! >step.pid; sleep 1").wait_for_step()
    wait_for(lambda: ask(node, "who", role).code == VACANT, TIMEOUT_S, "the agent to release the role")
    assert is_running(daemon)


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
        ("run $role -- timeout 600 sh step", WORKS),
        (
            "run $role --leave-running -- sh step",
            f"sleep 600 & trap 'exit 130' INT; {LOOPS}",
        ),
    ],
    ids=["guard", "retries", "leave-running", "nested", "watch", "timeout", "leave-running and a trap"],
)
def test_ctrl_c_ends_the_script_and_all_its_processes(start, node, role, command, step):
    if command.startswith("watch"):  # it needs a change to deliver, but a lock refuses an elected role
        ask(node, "elect", role)
    assert start(f"{POLITY} {command}", step).after(CTRL_C) == ENDS


def test_ctrl_c_ends_the_script_while_background_processes_linger(start):
    line = f"{POLITY} run $role --slot-id 7 --linger 600 --kill-grace 1 -- sh step"
    runbook = start(line, "sleep 600 & echo $$ >step.pid")
    step = runbook.wait_for_step()
    wait_for(lambda: not is_running(step), TIMEOUT_S, "the command to exit")
    runbook.wait_until_asleep()  # until polity has seen the exit, it assumes that the command handled a key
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
