"""Commands inside Serf event handlers."""

import re
import sys

import pytest

from polity_cli import Polity
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import ask, ok


@pytest.mark.slow
def test_a_handler_that_blocks_the_hook_is_shown_a_fix_that_works(cluster, tmp_path):
    script, output, won = (tmp_path / name for name in ("handler", "output", "won"))
    handlers = ["query:polity=polity-hook", f"user:choose=sh {script}"]
    (node,) = cluster(
        1, voters="hook", serf_config={"event_handlers": handlers}, env={"HOME": str(tmp_path)}
    ).nodes
    ok(ask(node, "found", "--expect", "1", "--timeout", "60"))

    def handle_event(text):
        script.write_text(text)
        with node.serf() as serf:
            serf.event("choose", b"", coalesce=False)

    commands = "polity elect first --timeout 2; polity run second --timeout 2 -- true; echo finished"
    handle_event(f"({commands}) >{output} 2>&1")
    wait_for(lambda: output.exists() and "finished" in output.read_text(), 90, "the handler to finish")
    fixes = re.findall(r"inside a Serf event handler.*`(\(.*&)`", output.read_text())
    assert len(fixes) == 2, output.read_text()

    handle_event(fixes[0].replace("ROLE", "first --timeout 60").replace("COMMAND", f"touch {won}"))
    wait_for(won.exists, 90, "the detached election")


def test_the_handler_is_not_blamed_if_the_hook_answers(cluster):
    (node,) = cluster(1, voters="hook", env={"SERF_EVENT": "user"}).nodes
    assert "found --expect 1" in ask(node, "elect", "primary").data["hint"]


@pytest.mark.slow
def test_an_election_in_a_handler_names_the_port_of_the_agents_that_do_not_answer(cluster, monkeypatch):
    n1, n2 = cluster(2, voters="agent", env={"SERF_EVENT": "user"}).nodes
    ok(ask(n1, "found", "--expect", "2"))
    with n1.serf() as serf:
        port = wait_for(lambda: peers_of(serf, "polity").get("n2"), 30, "the tag of n2").endpoint.port
    n2.pause_voter()
    hint = ask(n1, "elect", "primary", "--timeout", "2").data["hint"]
    assert hint.count(f"did not answer on n2. Check that it runs there, and open TCP port {port} ") == 1
    monkeypatch.setenv("SERF_EVENT", "user")
    with Polity(rpc_addr=n1.rpc_addr, state_dir=n1.state_dir) as polity:
        assert f"TCP port {port} " in polity.run_election("other", timeout_s=2).exception().hint


@pytest.mark.slow
def test_doctor_and_an_election_in_a_handler_name_the_agents_missing_openssl(cluster, tmp_path):
    output = tmp_path / "output"
    handler = f"user:choose=(polity elect first --timeout 2; echo finished) >{output} 2>&1"
    (node,) = cluster(
        1,
        voters="agent",
        agent_command=("env", f"PATH={tmp_path}", sys.executable, "-m", "polity_cli", "agent"),
        serf_config={"event_handlers": [handler]},
    ).nodes
    ok(ask(node, "found", "--expect", "1", "--wait", "--timeout", "60"))
    with node.serf() as serf:
        serf.event("choose", b"", coalesce=False)
    wait_for(lambda: output.exists() and "finished" in output.read_text(), 90, "the handler to finish")
    for text in (output.read_text(), node.polity("doctor").stdout):
        assert text.count("install the package openssl") == 1, text
        assert " start `polity agent" not in text.lower()
