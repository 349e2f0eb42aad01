"""Commands without an agent, with one that is not Serf, and with one that requires a token."""

from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.cli.on_nodes import ask
from tests.support.clusters import ClusterFactory
from tests.support.commands import NO_AGENT, answer_of, listener, polity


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


def test_an_error_is_one_line_with_an_indented_hint() -> None:
    done = polity("who", "a")
    assert done.stdout == ""
    message, hint = done.stderr.splitlines()
    assert message.startswith("polity: no Serf agent answers")
    assert hint.startswith("  ")


@pytest.mark.parametrize(
    "greeting", [b"SSH-2.0-OpenSSH_9.2\r\n", b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\xc1", b""]
)
def test_a_server_that_is_not_serf_is_no_agent(greeting: bytes) -> None:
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
