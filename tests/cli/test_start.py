"""Only help, completion and the commands that read import lazily, and they answer as they would otherwise."""

import subprocess
import sys

import pytest

from polity_cli.cli import start
from polity_cli.cli.group import COMMANDS
from tests.support.commands import environment

REPORT_AT_EXIT = """
import os, sys

def leave(code, leave=os._exit):
    os.write(2, f"\\n{sys.get_lazy_imports()} {len(sys.modules)}".encode())
    leave(code)

os._exit = leave
"""
LAZY_WHERE_SAFE = "from polity_cli.cli.start import main; main()"
EAGER = "from polity_cli.cli.main import main; main()"


def run(entry, line, env):
    """Return the exit code, the output, the mode of importing and the number of modules."""
    command = [sys.executable, "-c", REPORT_AT_EXIT + entry, *line.split()]
    done = subprocess.run(command, env=env, capture_output=True, text=True)
    mode, modules = done.stderr.splitlines()[-1].split()
    return done.returncode, done.stdout, mode, int(modules)


@pytest.mark.parametrize(
    "line",
    ["", "--help", "help run", "--version", "elect -h", "job add --help", "who a -q", "job list", "voters"],
)
def test_help_and_readers_are_recognized(line):
    assert start.only_reads(line.split())


@pytest.mark.parametrize(
    "line",
    [
        "who a --wait",
        "status --watch",
        "roles --watch=5",
        "run who -- status",
        "run a ls --help",
        "recall a --reason --help",
        "--namespace who elect a",
        "voters --json add n1",
        "job run list",
        "service add list",
    ],
)
def test_a_command_that_waits_or_only_resembles_a_reader_is_eager(line):
    assert not start.only_reads(line.split())


def test_the_lazy_commands_are_exactly_these():
    lazy = " ".join(sorted(name for name in COMMANDS if start.only_reads([name, "a"])))
    assert lazy == "doctor export log members metrics roles serf-config slots status who"


def test_a_lazy_command_reports_a_lack_of_descriptors_once(tmp_path):
    """The signal waker's pipe takes the last two, so neither its thread nor the error can import anything."""
    command = ["prlimit", "--nofile=5", sys.executable, "-m", "polity_cli", "doctor"]
    env = environment(POLITY_STATE_DIR=str(tmp_path))
    done = subprocess.run(command, env=env, capture_output=True, text=True)
    message, hint = done.stderr.splitlines()
    assert (done.returncode, message) == (8, "polity: too many open files")
    assert "ulimit -n" in hint


def test_without_arguments_the_help_is_printed_as_an_error():
    command = [sys.executable, "-m", "polity_cli"]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True)
    page = subprocess.check_output([*command, "--help"], env=environment(), text=True)
    assert (done.returncode, done.stdout, done.stderr) == (2, "", page)


@pytest.mark.parametrize(
    ("line", "variables"),
    [
        ("--help", {}),
        ("job add --help", {}),
        ("", {"_POLITY_COMPLETE": "bash_complete", "COMP_WORDS": "polity re", "COMP_CWORD": "1"}),
    ],
)
def test_help_and_completion_print_the_same_with_fewer_modules(line, variables):
    *lazy_answer, _, lazy_modules = run(LAZY_WHERE_SAFE, line, environment(**variables))
    *eager_answer, _, eager_modules = run(EAGER, line, environment(**variables))
    assert lazy_answer == eager_answer
    assert (lazy_answer[0], bool(lazy_answer[1])) == (0, True)
    assert lazy_modules < eager_modules


@pytest.mark.slow
def test_each_reader_works_lazily_and_the_others_stay_eager(nodes):
    env = nodes["n1"].env
    for line in ("elect started", "run started-job --slot-id one -- true"):
        assert run(LAZY_WHERE_SAFE, line, env)[::2] == (0, "normal")
    readers = ("who started", "log started", "slots started-job", "job list", "service list", "voters")
    for line in (*readers, "doctor", "export", "members", "metrics", "roles", "serf-config", "status"):
        code, output, mode, _ = run(LAZY_WHERE_SAFE, line, env)
        eager_code, eager_output, _, _ = run(EAGER, line, env)
        assert (code, bool(output), mode) == (eager_code, bool(eager_output), "all"), line
    assert run(LAZY_WHERE_SAFE, "resign started", env)[::2] == (0, "normal")


def test_the_library_leaves_the_imports_of_its_process_alone():
    program = "import sys; from polity_cli import Polity; "
    program += "print(sys.get_lazy_imports(), sys.get_lazy_imports_filter())"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "normal None\n"
