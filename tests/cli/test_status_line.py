"""On a terminal, a command that is slow shows what it waits for. Elsewhere its output stays the same."""

import os
import pty
import select
import subprocess
import sys
import textwrap
from contextlib import contextmanager

import pytest

from tests.support.commands import environment
from tests.support.terminals import TIMEOUT_S, read_to_end

pytestmark = pytest.mark.slow
ERASE = "\r\x1b[K"


class Terminal:
    """A process whose stderr is a terminal."""

    def __init__(self, process, fd):
        self.process, self._fd, self.screen = process, fd, ""

    def see(self, text):
        while text not in self.screen:
            assert select.select([self._fd], [], [], TIMEOUT_S)[0], self.screen
            self.screen += os.read(self._fd, 4096).decode()

    def finish(self):
        """Return stdout, and the text that remains on the terminal."""
        out = self.process.communicate(timeout=TIMEOUT_S)[0]
        self.screen += read_to_end(self._fd).decode()
        return out, "\n".join(line.rpartition(ERASE)[2] for line in self.screen.split("\r\n"))


@contextmanager
def on_terminal(env, *args):
    ours, theirs = pty.openpty()
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [sys.executable, *args],
        env=env | {"TERM": "xterm"},
        stdin=pipe,
        stdout=pipe,
        stderr=theirs,
        text=True,
    ) as process:
        os.close(theirs)
        try:
            yield Terminal(process, ours)
        finally:
            process.kill()
            os.close(ours)


def polity_on_terminal(node, command):
    return on_terminal(node.env, "-m", "polity_cli", *command.split())


def script_on_terminal(body):
    imports = """
        import sys, threading, time
        from polity_cli.cli.common.terminal import say, status_line
        from polity_cli.system.waits import waiting_for
    """
    return on_terminal(environment(), "-c", textwrap.dedent(imports) + textwrap.dedent(body))


def test_the_innermost_wait_is_shown_and_other_output_erases_it():
    body = """
        status_line.start("anything")
        with waiting_for("outer"):
            with waiting_for("inner \\x1b[2J"):
                input()
            say("news")
            input()
        input()
        status_line.stop()
    """
    with script_on_terminal(body) as terminal:
        for text in ("waiting for inner \\x1b[2J", f"news\r\n{ERASE}waiting for outer", "anything"):
            terminal.see(text)
            print(file=terminal.process.stdin, flush=True)
        assert terminal.finish() == ("", "news\n")


def test_nothing_is_shown_for_another_thread_or_after_a_stop():
    body = """
        status_line.start()
        thread = threading.Thread(target=waiting_for("a renewal")(time.sleep), args=[2])
        thread.start()
        thread.join()
        status_line.stop()
        waiting_for("a child")(time.sleep)(2)
    """
    with script_on_terminal(body) as terminal:
        terminal.finish()
    assert (terminal.process.returncode, terminal.screen) == (0, "")


@pytest.fixture
def without_agents(cluster):
    """Three nodes that run only Serf."""
    return cluster(3, voters="none")


def test_the_first_election_counts_the_agents_as_they_start(without_agents):
    nodes = without_agents.nodes
    with polity_on_terminal(nodes[0], "elect primary --timeout 120") as terminal:
        agents = []
        try:
            for count, node in enumerate(nodes):
                terminal.see(f"waiting for agents: {count} of 3")
                command = [sys.executable, "-m", "polity_cli", "agent", "--vote"]
                agents.append(subprocess.Popen(command, env=node.env, stderr=subprocess.DEVNULL))
            out, remains = terminal.finish()
        finally:
            for agent in agents:
                agent.terminate()
                agent.wait()
    assert out == "n1 holds primary (term 1)\n"
    assert "waiting" not in remains


def test_a_bootstrap_by_hand_counts_the_agents_too(without_agents):
    with polity_on_terminal(without_agents["n1"], "found --timeout 5") as terminal:
        _, remains = terminal.finish()
    assert "waiting for agents: 0 of 3" in terminal.screen
    assert remains.startswith("polity: ")


def test_without_a_terminal_only_the_error_is_printed(without_agents):
    done = without_agents["n1"].polity("elect", "primary", "--timeout", "3")
    assert done.stderr.startswith("polity: ")
    assert "waiting" not in done.stderr


@pytest.mark.parametrize("command", ["status", "doctor", "metrics", "watch", "drain", "run a -- true"])
def test_each_kind_of_command_shows_that_serf_hangs(cluster, command):
    node = cluster(1)["n1"]
    node.pause()
    with polity_on_terminal(node, command) as terminal:
        terminal.see(f"waiting for the Serf agent at {node.rpc_addr}")


def test_status_with_json_shows_no_line(cluster):
    node = cluster(1)["n1"]
    node.pause()
    with polity_on_terminal(node, "status --json") as terminal:
        terminal.finish()
    assert terminal.screen.startswith("polity: ")


@pytest.mark.parametrize("command", ["run a --", "guard --state {} --term 1 --"])
def test_a_child_has_the_terminal_to_itself(cluster, tmp_path, command):
    node = cluster(3, voters="agent")["n1"]
    assert node.polity("found", "--wait").returncode == 0
    script = tmp_path / "script"
    script.write_text("printf begun >&2; sleep 2; echo , done >&2")
    with polity_on_terminal(node, f"{command.format(tmp_path / 'state')} sh {script}") as terminal:
        terminal.finish()
    assert "begun, done" in terminal.screen
