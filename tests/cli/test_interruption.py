"""A command that gets a signal says whether it may still take effect."""

import json
import signal
import subprocess
import sys

import pytest

from tests.cli.on_nodes import ask, bootstrap_with_one_to_spare
from tests.support.clusters import ClusterFactory
from tests.support.commands import environment, listener
from tests.support.shapes import mismatches
from tests.support.stalled_voters import answering_only_reads


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "number", "code"),
    [
        ("elect a --json", signal.SIGINT, 130),
        ("elect a --json", signal.SIGTERM, 143),
        ("elect a --json", signal.SIGHUP, 129),
        ("run a -- true", signal.SIGTERM, 143),
    ],
)
def test_a_signal_during_the_connection_stops_the_command_at_once(
    line: str, number: signal.Signals, code: int
) -> None:
    with listener() as (server, address):
        command = subprocess.Popen(
            [sys.executable, "-m", "polity_cli", *line.split()],
            env=environment(SERF_RPC_ADDR=address),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,  # without the terminal of the tests
        )
        peer, _ = server.accept()
        with peer:
            peer.recv(1)  # the command has connected, so its signal handlers are installed
            command.send_signal(number)
            out, err = command.communicate(timeout=3)
    assert command.returncode == code
    assert "no request was sent" in err
    assert "--json" not in line or json.loads(out)["exit_code"] == code


@pytest.mark.slow
def test_an_interrupted_election_reports_that_it_may_take_effect(shared_cluster: ClusterFactory) -> None:
    nodes = bootstrap_with_one_to_spare(shared_cluster(3))
    ask(nodes["n1"], "voters", code=0)
    with (
        answering_only_reads(nodes["n2"], nodes["n3"]),
        nodes["n1"].popen("elect", "in doubt", "--json", "-v", "--timeout", "60") as command,
    ):
        assert command.stderr is not None
        while "<-- n1: YES" not in (line := command.stderr.readline()):
            assert line
        command.send_signal(signal.SIGINT)
        out, err = command.communicate(timeout=10)
    assert command.returncode == 130
    answer = json.loads(out)
    assert mismatches(answer) == []
    assert (answer["outcome"], answer["may_take_effect"]) == ("unknown", True)
    assert "interrupted; the command may still take effect" in err
    assert "polity who" in err


def test_a_second_signal_stops_a_command_that_hangs_in_the_agent(shared_cluster: ClusterFactory) -> None:
    nodes = bootstrap_with_one_to_spare(shared_cluster(3))
    nodes["n2"].kill()
    nodes["n3"].kill()
    with nodes["n1"].popen("elect", "hung", "--wait", "-v", "--timeout", "60") as command:
        assert command.stderr is not None
        assert "-->" in command.stderr.readline()
        nodes["n1"].pause_serf()
        command.send_signal(signal.SIGTERM)
        command.send_signal(signal.SIGINT)
        command.communicate(timeout=5)
    assert command.returncode in (130, 143)
