"""Runs `polity` as a process of its own, without a cluster."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.support.forked_commands import can_fork, fork_server, is_plain
from tests.support.shapes import mismatches

NO_AGENT = "127.0.0.1:1"


def environment(**more: str) -> dict[str, str]:
    clean = {k: v for k, v in os.environ.items() if not k.startswith(("SERF_", "POLITY_"))}
    return clean | {"POLITY_CONFIG": os.devnull, "SERF_RPC_ADDR": NO_AGENT} | more


def polity(*words: str | bytes, **env: str) -> subprocess.CompletedProcess[str]:
    """Run `polity WORDS` as a process of its own, which is forked if that makes no difference."""
    args = list(map(os.fsdecode, words))
    if is_plain(args) and can_fork(environment(**env)):
        return fork_server().run(args, environment(**env), timeout_s=60)
    return polity_in_new_process(*words, **env)


def polity_in_new_process(*words: str | bytes, **env: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "polity_cli", *words],
        env=environment(**env),
        capture_output=True,
        text=True,
        errors="surrogateescape",
        timeout=60,
        check=False,
    )


def answer_of(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    """The JSON answer of a command, which must be the only line on stdout and match the documented keys."""
    assert done.stdout.count("\n") == 1, done
    answer = json.loads(done.stdout)
    assert mismatches(answer) == []
    assert answer.get("exit_code", 0) == done.returncode
    assert isinstance(answer, dict)
    return answer


@contextmanager
def listener() -> Iterator[tuple[socket.socket, str]]:
    """A port that accepts connections, but sends nothing by itself."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server, f"127.0.0.1:{server.getsockname()[1]}"


def shell(script: str, **env: str) -> subprocess.CompletedProcess[str]:
    """Run a line of bash in which $polity is the command."""
    return subprocess.run(
        ["bash", "-o", "pipefail", "-c", script],
        env=environment(polity=f"{sys.executable} -m polity_cli", **env),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
