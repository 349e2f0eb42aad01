"""The sample Serf handlers, with stand-ins for polity and the reader's scripts.

`tests/real/hosts/test_serf_handlers.py` runs them with the real programs.
"""

import fcntl
import json
import os
import pwd
import re
import shutil
import subprocess

import pytest

from polity_cli.core.config.settings import load
from polity_cli.devcluster import wait_for
from tests.project.docs.command_lines import ROOT
from tests.support.pages import blocks

SAMPLES = ROOT / "docs/samples/serf"
NAMES = ("purge", "members", "deploy", "version")
BACKENDS = "web1 10.0.0.1\nipv6 [fd00::5]\n"
PROGRAMS = {
    # For `polity run`, it prints the ID and runs the command.
    "polity": f"""case $1 in run) echo "$4"; shift 8; exec "$@" ;; members) printf '{BACKENDS}' ;; esac""",
    # Keeps on-deploy away from this machine's systemd.
    "id": f"echo {pwd.getpwnam('nobody').pw_uid}",
    "purge-cache": 'echo "purged in $HOME" >&2',
    "show-version": "echo 2.1",
    "set-backends": "cat",
    "run-deploy": 'echo "deployed $*"',
}


class Node:
    """A directory with the handlers and all programs that they start."""

    def __init__(self, home):
        self.home = home
        self.bin = home / "bin"
        self.bin.mkdir()
        for name in NAMES:
            shutil.copy(SAMPLES / f"on-{name}", self.bin)
        for name, text in PROGRAMS.items():
            self.install(name, text)

    def install(self, name, text):
        (self.bin / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.bin / name).chmod(0o755)

    def run(self, command, payload="", **env):
        """Run a command as Serf or cron would, and wait until its output is closed."""
        done = subprocess.run(
            ["/bin/sh", "-c", command], input=payload, env=env, capture_output=True, text=True, timeout=60
        )
        return done.returncode, done.stdout, re.sub(r"(?m)^[\d: -]{20}", "", done.stderr)

    def send(self, name, payload=""):
        """Run a handler's entry in Serf's configuration, without HOME or PATH."""
        (entry,) = json.loads((SAMPLES / f"{name}.json").read_text())["event_handlers"]
        command = entry.partition("=")[2].replace("/var/log", str(self.home))
        return self.run(command.replace("/usr/local/bin", str(self.bin)), payload, SERF_EVENT="any")

    def update_backends(self):
        self.install("sleep", "")
        return self.run(f"{self.bin}/on-members", HOME=str(self.home))

    def log(self):
        return (self.home / "serf-handlers.log").read_text()

    def wait_for_log(self, text):
        wait_for(lambda: text in self.log(), 60, f"{text!r} in the log", seen=self.log)


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


@pytest.mark.parametrize(
    ("name", "logged", "answer"),
    [
        ("purge", f"purged in {pwd.getpwnam('nobody').pw_dir}\n", ""),
        ("members", BACKENDS, ""),
        ("deploy", "deployed 2.1\n", ""),
        ("version", "", "2.1\n"),
    ],
    ids=NAMES,
)
def test_a_handler_needs_neither_home_nor_path(node, name, logged, answer):
    assert node.send(name, "2.1\n") == (0, answer, "")
    node.wait_for_log(logged)


@pytest.mark.parametrize("name", NAMES)
def test_a_missing_handler_is_logged(node, name):
    (node.bin / f"on-{name}").unlink()
    assert node.send(name) == (127, "", "")
    assert f"on-{name}" in node.log()


@pytest.mark.parametrize("status", [3, 5])
def test_only_the_holder_acts(node, status):
    node.install("polity", f"exit {status}")
    assert (node.send("version"), node.log()) == ((0, "", ""), "")
    node.install("sleep", "")
    error = "on-purge: giving up, because the election or purge-cache exited with status 5\n"
    assert node.run(f"{node.bin}/on-purge") == ((0, "", "") if status == 3 else (1, "", error))
    error = "on-members: the election failed, so this node did not update the backends\n"
    assert node.update_backends() == ((0, "", "") if status == 3 else (1, "", error))


@pytest.mark.parametrize(
    ("name", "script"), [("members", "set-backends"), ("deploy", "run-deploy"), ("purge", "purge-cache")]
)
@pytest.mark.parametrize("redirection", ["", "2>/dev/null"])
def test_serf_does_not_wait_for_a_slow_script(node, name, script, redirection):
    gate = node.home / "gate"
    os.mkfifo(gate)
    node.install(script, f"echo started >{gate}")
    assert node.run(f"{node.bin}/on-{name} {redirection}", "2.1\n", SERF_EVENT="any")[0] == 0
    assert gate.read_text() == "started\n"


@pytest.mark.parametrize("status", [3, 5])
@pytest.mark.parametrize("payload", ["", "/a b/*\n"])
def test_a_purge_waits_until_a_dead_holder_is_replaced(node, status, payload):
    node.install("sleep", f"echo $1 >>{node.home}/slept")
    node.install("polity", f"[ $(($(paste -s -d + {node.home}/slept))) -gt 60 ] || exit {status}")
    node.install("purge-cache", "echo start; cat; echo end")
    assert node.send("purge", payload) == (0, "", "")
    node.wait_for_log("end")
    assert node.log() == f"start\n{payload}end\n"


def test_a_purge_runs_once_and_a_daemon_that_it_starts_does_not_keep_the_lock(node):
    node.install("sleep", "")
    node.install("purge-cache", "readlink /proc/$$/fd/*; true")
    status, open_files, _ = node.run(f"{node.bin}/on-purge")
    assert (status, open_files.count("purge-cache"), "on-purge" in open_files) == (0, 1, False)


def test_purges_do_not_overlap(node):
    node.install("purge-cache", "echo start; sleep 0.3; echo end")
    node.send("purge")
    node.send("purge")
    node.wait_for_log("start\nend\nstart\nend\n")


@pytest.mark.parametrize(
    ("name", "script", "output"), [("purge", "purge-cache", "purged"), ("members", "set-backends", BACKENDS)]
)
def test_an_event_that_waits_long_for_the_lock_is_logged_and_not_lost(node, name, script, output):
    node.install("flock", f'[ "$1" != --wait ] || set -- --wait 0 9; exec {shutil.which("flock")} "$@"')
    with (node.bin / f"on-{name}").open() as handler:
        fcntl.flock(handler, fcntl.LOCK_EX)
        node.send(name)
        node.wait_for_log(f"check whether {script} is stuck")
        assert output not in node.log()
    node.wait_for_log(output)


@pytest.mark.parametrize("status", [3, 5])
def test_the_backends_are_updated_once_a_holder_that_has_left_is_replaced(node, status):
    node.install("sleep", f"echo $1 >>{node.home}/slept")
    is_replaced = f"[ $(($(paste -s -d + {node.home}/slept))) -gt 60 ]"
    node.install("polity", f"{is_replaced} || exit {status}\n{PROGRAMS['polity']}")
    assert node.run(f"{node.bin}/on-members") == (0, BACKENDS, "")


def test_set_backends_is_repeated_until_it_succeeds(node):
    node.install("set-backends", f"cat; ! mkdir {node.home}/failed 2>/dev/null")
    assert node.update_backends() == (0, 2 * BACKENDS, "")


def test_a_holder_whose_serf_has_not_joined_yet_removes_no_backend(node):
    node.install("polity", "[ $1 = elect ] || echo web1 10.0.0.1")
    assert node.update_backends() == (0, "", "")


def test_an_error_of_serf_is_logged_and_changes_nothing(node):
    node.install("polity", "[ $1 = elect ] || { echo no token >&2; exit 7; }")
    error = 5 * "no token\n" + "on-members: polity members failed, so this node did not update the backends\n"
    assert node.update_backends() == (1, "", error)


def test_a_failure_of_set_backends_is_logged(node):
    node.install("set-backends", "exit 9")
    assert node.update_backends() == (1, "", "on-members: set-backends exited with status 9\n")


def test_updates_of_the_backends_do_not_overlap(node):
    node.install("set-backends", "echo start; sleep 0.3; echo end")
    node.send("members")
    node.send("members")
    node.wait_for_log("start\nend\nstart\nend\n")


def test_a_replay_of_many_events_starts_one_polity_at_a_time(node):
    node.install("polity", "echo start; sleep 0.3; echo end")
    for release in "123":
        node.send("deploy", f"{release}\n")
    wait_for(lambda: node.log().count("end") == 3, 60, "all runs", seen=node.log)
    assert re.findall("start|end", node.log()) == ["start", "end"] * 3


def test_a_daemon_that_set_backends_starts_does_not_keep_the_lock(node):
    node.install("set-backends", "readlink /proc/$$/fd/*; true")
    status, open_files, _ = node.update_backends()
    assert (status, "set-backends" in open_files, "on-members" in open_files) == (0, True, False)


def test_a_daemon_that_run_deploy_starts_does_not_keep_the_lock(node):
    node.install("run-deploy", "readlink /proc/$$/fd/*; echo finished")
    node.send("deploy", "2.1\n")
    node.wait_for_log("finished")
    assert ("/run-deploy" in node.log(), "/on-deploy" in node.log()) == (True, False)


@pytest.mark.parametrize(
    ("payload", "slot", "release"),
    [
        ("v2.0.0-rc1\n", "v2.0.0-rc1", "v2.0.0-rc1"),
        (" 412\t3f9a1c2 \nanother line\n", "412", "3f9a1c2"),
        ("v2.2-1 v2.1\n", "v2.2-1", "v2.1"),
    ],
)
def test_only_the_id_of_a_release_becomes_the_slot(node, payload, slot, release):
    node.send("deploy", payload)
    node.wait_for_log(f"--slot-id={slot}\ndeployed {release}\n")


@pytest.mark.parametrize(
    "payload",
    ["", "\n", "2.1\r\n", "1 2 3\n", "9${HOME}\n", "1 a;b\n", "1 --force\n", "*\n", "2.é\n", "\x1b[2J\n"],
)
def test_an_invalid_release_is_logged_and_uses_no_slot(node, payload):
    assert node.send("deploy", payload) == (1, "", "")
    assert re.fullmatch(r"[\d: -]+on-deploy: ignored the event [ -~]+\n", node.log())


def test_the_token_recipe_names_serfs_user(node):
    node.run(blocks("guides/handlers", "sh")[0], HOME=str(node.home), SERF_RPC_AUTH="secret")
    settings = load(config=f"{node.home}/.config/polity/polity.toml", environ={})
    assert (settings.rpc_addr, settings.rpc_auth, settings.rpc_user) == ("127.0.0.1:7373", "secret", "root")


def test_the_guide_quotes_its_first_handler():
    assert blocks("guides/elections", "sh")[0] in (SAMPLES / "on-purge").read_text()
