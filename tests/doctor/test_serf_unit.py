"""Finds Serf's error in its log. `tests/real/hosts/test_debian.py` reads a real journal."""

import json
import subprocess

import pytest

from polity_cli.doctor.serf_unit import last_error


@pytest.mark.serf
@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"encrypt_key": "abc"}, "Invalid encryption key"),
        ({"nodename": "a"}, "invalid keys: nodename"),
        ({"bind": "127.0.0.1:0", "snapshot_path": "/nonexistent/a"}, "no such file or directory"),
    ],
)
def test_the_error_of_a_real_serf_is_found(settings, words):
    command = ["serf", "agent", "-config-file=/dev/stdin"]
    done = subprocess.run(command, input=json.dumps(settings), capture_output=True, text=True, timeout=20)
    assert words in last_error(
        [*done.stdout.splitlines(), *done.stderr.splitlines(), "serf.service: Failed."]
    )


def test_an_error_before_a_successful_start_is_ignored():
    log = ["==> Invalid encryption key", "==> Starting Serf agent...", "==> Serf agent running!"]
    assert last_error([*log, "==> Caught signal: interrupt", "==> Gracefully shutting down agent..."]) == ""
