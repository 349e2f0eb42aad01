"""Whether a process runs; programs that cannot be started, and what the error advises."""

import os
import subprocess
import sys

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.errors import NotStarted
from polity_cli.system.processes import find_program, is_running, state_of, variable_of

_EXIT = {"x86_64": 60}.get(os.uname().machine, 93)
"""The number of the system call _exit(2), which ends a single thread."""


@pytest.mark.parametrize(
    ("first_line", "advice"),
    [
        ("#!/bin/sh\r\n", "the script has Windows line endings; convert them with: sed -i 's/\\r$//' job"),
        ("#! /none/python3 -u\n", "the interpreter /none/python3 was not found; check the script's #! line"),
        ("#!/bin/sh\n", None),
        ("#!\t/bin/sh -e\r\n", None),  # for the shell to judge
        ("echo\r\n", None),
    ],
)
def test_a_script_whose_interpreter_is_missing_is_found_before_a_role_is_won(
    tmp_path, monkeypatch, first_line, advice
):
    script = tmp_path / "job"
    script.write_bytes(first_line.encode())
    script.chmod(0o755)
    monkeypatch.setenv("PATH", f"/none:{tmp_path}")
    if advice is None:
        find_program("job")
        return
    with pytest.raises(NotStarted) as caught:
        find_program("job")
    assert (caught.value.exit_code, caught.value.hint) == (127, advice)


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("run backup", "remove the quotes"),
        ("HOME=/ ls", "remove the quotes"),
        ("A=1", "env NAME=VALUE"),
        ("lss", "PATH"),
    ],
)
def test_the_error_says_how_to_write_the_command(command, advice):
    assert not os.path.exists(command)
    with pytest.raises(NotStarted) as caught:
        find_program(command)
    assert advice in caught.value.hint


def test_a_process_runs_until_its_last_thread_ends() -> None:
    program = (
        "import ctypes, threading, time; threading.Thread(target=time.sleep, args=[30]).start(); "
        f"print('up', flush=True); ctypes.CDLL(None).syscall({_EXIT}, 0)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        wait_for(lambda: state_of(process.pid) == "Z", 10, "its first thread to end")
        assert is_running(process.pid)
        process.kill()
    assert not is_running(process.pid)


def test_the_environment_is_readable_while_a_process_executes_another_program():
    again = 'exec sh -c "$0" "$0"'
    env = {"PADDING": "x" * 20_000, "MARK": "here"}
    with subprocess.Popen(["sh", "-c", again, again], env=env) as process:
        try:
            found = {variable_of(process.pid, "MARK") for _ in range(1000)}
        finally:
            process.kill()
    assert found == {"here"}


def test_a_process_without_an_id_in_this_namespace_is_not_mistaken_for_our_own_group():
    program = "from polity_cli.system.processes import signal_all; signal_all([0], 15)"
    assert subprocess.call([sys.executable, "-c", program], start_new_session=True) == 0
