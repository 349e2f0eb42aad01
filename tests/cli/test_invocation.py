"""Commands without a Serf agent, with a server that is not Serf, with a token, and without a quorum."""

import json
import os
import pty
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from tests.cli.on_nodes import ask, bootstrap_with_one_to_spare
from tests.support.clusters import ClusterFactory
from tests.support.commands import NO_AGENT, answer_of, listener, polity
from tests.support.shapes import mismatches
from tests.support.terminals import read_to_end


@pytest.mark.slow
@pytest.mark.parametrize(
    "words", [("elect", "a"), ("recall", "a"), ("who", "a"), ("roles",), ("voters",), ("found",), ("watch",)]
)
def test_without_an_agent_the_error_has_its_address_and_a_hint(words: tuple[str, ...]) -> None:
    done = polity(*words, "--json")
    assert done.returncode == 7
    answer = answer_of(done)
    assert answer["command"] == words[0]
    assert NO_AGENT in answer["error"]
    assert "--rpc-addr" in answer["hint"]


@pytest.mark.parametrize(
    ("words", "command"),
    [("voters add", "voters add"), ("job add", "job add"), ("voters ad", "voters"), ("elect add x", "elect")],
)
def test_a_usage_error_has_the_full_name_of_its_command(words: str, command: str) -> None:
    answer = answer_of(polity(*words.split(), "--json"))
    assert (answer["command"], answer["exit_code"]) == (command, 2)


def test_an_error_is_one_line_with_an_indented_hint() -> None:
    done = polity("who", "a")
    assert done.stdout == ""
    message, hint = done.stderr.splitlines()
    assert message.startswith("polity: no Serf agent answers")
    assert hint.startswith("  ")


@pytest.mark.slow
@pytest.mark.parametrize(
    "greeting", [b"SSH-2.0-OpenSSH_9.2\r\n", b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\xc1", b""]
)
def test_a_server_that_is_not_serf_is_reported_as_a_missing_agent(greeting: bytes) -> None:
    with listener() as (server, address):

        def serve() -> None:
            peer, _ = server.accept()
            with peer:
                peer.recv(1000)
                peer.sendall(greeting)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        done = polity("who", "a", "--json", "--timeout", "5", "--rpc-addr", address)
        thread.join(5)
    assert done.returncode == 7, done
    assert answer_of(done)["outcome"] == "error"


@pytest.mark.slow
def test_serf_requires_the_right_token(cluster: ClusterFactory, tmp_path: Path) -> None:
    node = cluster(1, voters="none", rpc_auth="the right one")["n1"]
    wrong, right = tmp_path / "wrong", tmp_path / "right"
    wrong.write_text("another\n")
    right.write_text("the right one\n")
    assert "token" in ask(node, "who", "x", "--rpc-auth-file", str(wrong), code=7)["error"].lower()
    # The Serf agent accepts the token; there is no voter.
    ask(node, "who", "x", "--rpc-auth-file", str(right), "--timeout", "2", code=5)
    bare = {name: value for name, value in node.env.items() if name != "SERF_RPC_AUTH"}
    done = subprocess.run(
        [sys.executable, "-m", "polity_cli", "voters"], env=bare, capture_output=True, text=True, check=False
    )
    assert done.returncode == 7, done
    assert "--rpc-auth-file" in done.stderr


@pytest.mark.release
def test_without_a_quorum_commands_quickly_list_the_unresponsive_voters(cluster: ClusterFactory) -> None:
    nodes = bootstrap_with_one_to_spare(cluster(3, voters="agent"))
    ask(nodes["n1"], "elect", "before", code=0)
    nodes["n2"].kill()
    nodes["n3"].kill()
    wait_for(
        lambda: list(nodes["n1"].members().values()).count("failed") == 2, 30, "Serf to call two nodes failed"
    )
    endless = ("--timeout", "3600")  # each command gives up when Serf shows that it is hopeless
    for word in ("elect", "recall", "who"):
        role = "fresh" if word == "elect" else "before"
        answer = ask(nodes["n1"], word, role, *endless, code=5)
        assert (answer["outcome"], answer["silent"]) == ("no_quorum", ["n2", "n3"])
    assert ask(nodes["n1"], "roles", *endless, code=5)["outcome"] == "error"
    assert ask(nodes["n1"], "who", "before", "--cached", code=0)["holder"] == "n1"
    present = ask(nodes["n1"], "voters", code=0)
    assert (present["has_quorum"], present["may_fail"]) == (False, 0)
    assert "n2, n3" in present["hint"]
    assert ask(nodes["n1"], "doctor", code=8)["outcome"] == "unfit"

    # Interrupt a command that waits for a quorum.
    with nodes["n1"].popen("elect", "interrupted", "--wait", "--json", "-v", "--timeout", "60") as command:
        assert command.stderr is not None
        assert "--> read(" in command.stderr.readline()
        command.send_signal(signal.SIGTERM)
        out, err = command.communicate(timeout=10)
    assert command.returncode == 143
    answer = json.loads(out)
    assert mismatches(answer) == []
    assert (answer["outcome"], answer["exit_code"]) == ("no_quorum", 143)
    assert "polity: interrupted; the command cannot take effect" in err

    # The same on a terminal.
    ours, theirs = pty.openpty()
    command_line = [sys.executable, "-m", "polity_cli", "who", "before", "--wait", "--timeout", "2.5"]
    env = nodes["n1"].env | {"TERM": "xterm", "PYTHONUTF8": "1"}
    waiting = subprocess.Popen(command_line, env=env, stdout=subprocess.PIPE, stderr=theirs)
    os.close(theirs)
    assert waiting.communicate(timeout=30)[0] == b""
    assert waiting.returncode == 5
    shown = read_to_end(ours).decode()
    os.close(ours)
    drawn, _, reported = shown.rpartition("\r\x1b[K")
    assert "waiting: 1 of 2 answers; no answer yet from n2 (failed), n3 (failed)" in drawn
    assert reported.startswith("polity: no quorum")
