"""Forked commands behave like new processes: output, exit code, environment and exit."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from tests.support.forked_commands import ForkServer, can_fork

CASES: tuple[list[str], ...] = (
    ["--version"],
    [],
    ["who"],
    ["who", "x", "--json", "--rpc-addr", "127.0.0.1:1"],
    ["elect", "x", "--namespace", "no good"],
    ["serf-config", "--namespace", "lab"],
    ["guard", "--help"],
)


@pytest.fixture
def server() -> Iterator[ForkServer]:
    made = ForkServer()
    yield made
    made.close()


@pytest.mark.slow
def test_a_forked_command_has_the_output_and_exit_code_of_a_new_process(server: ForkServer) -> None:
    env = {**os.environ, "POLITY_CONFIG": os.devnull, "COLUMNS": "100"}
    assert can_fork(env)
    for args in CASES:
        started = subprocess.run(
            [sys.executable, "-m", "polity_cli", *args], env=env, capture_output=True, text=True, check=False
        )
        forked = server.run(args, env, timeout_s=60)
        assert (forked.returncode, forked.stdout, forked.stderr) == (
            started.returncode,
            started.stdout,
            started.stderr,
        ), args
        assert forked.stdout or forked.stderr


def test_a_forked_command_has_its_own_environment(server: ForkServer) -> None:
    for namespace in ("lab", "polity"):
        env = {**os.environ, "POLITY_CONFIG": os.devnull, "POLITY_NAMESPACE": namespace}
        said = server.run(["serf-config"], env, timeout_s=60)
        assert f"query:{namespace}=" in said.stdout, said


@pytest.mark.slow
def test_a_command_is_killed_at_its_time_limit(server: ForkServer) -> None:
    def has_children() -> bool:
        return bool(Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text())

    with socket.create_server(("127.0.0.1", 0)) as silent, ThreadPoolExecutor(1) as pool:
        server.run(["--version"], os.environ, timeout_s=60)  # its start takes a second or more
        words = ["who", "x", "--rpc-addr", f"127.0.0.1:{silent.getsockname()[1]}"]
        slow = pool.submit(server.run, words, {**os.environ, "POLITY_CONFIG": os.devnull}, timeout_s=1.0)
        wait_for(has_children, 10, "the command to begin")
        # Other commands do not wait for it.
        assert server.run(["--version"], os.environ, timeout_s=60).returncode == 0
        with pytest.raises(subprocess.TimeoutExpired):
            slow.result()
    wait_for(lambda: not has_children(), 10, "the command to end")


def test_the_server_exits_with_its_owner() -> None:
    owner = subprocess.Popen(
        [
            sys.executable,
            "-c",
            "from tests.support.forked_commands import *; print(fork_server().pid); input()",
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert owner.stdout is not None
    pid = int(owner.stdout.readline())
    os.kill(pid, 0)
    owner.kill()
    owner.communicate()

    def is_gone() -> bool:
        try:
            with open(f"/proc/{pid}/stat", encoding="utf-8") as stat:
                return stat.read().rsplit(")", 1)[1].split()[0] == "Z"
        except FileNotFoundError:
            return True

    wait_for(is_gone, 10, "the server to end")
