"""`polity doctor` half-way to another name, address or key."""

from __future__ import annotations

import base64
import json

import pytest

from polity_cli.devcluster import DevNode, wait_for
from tests.cluster.commands import OK, UNFIT, Answer, ask
from tests.support.clusters import ClusterFactory

PATIENCE_S = 30


def configure(node: DevNode, before: str, after: str) -> None:
    """Changes a text in the configuration of a node's Serf agent."""
    path = node.folder / "serf.json"
    text = path.read_text()
    assert before in text
    path.write_text(text.replace(before, after))


def rename_ledger(node: DevNode, before: str, after: str) -> None:
    for file in node.state_dir.glob(f"polity@{before}.ledger*"):
        file.rename(file.with_name(file.name.replace(before, after)))


def found(answer: Answer, check: str) -> dict[str, str]:
    """The finding of this name, or empty texts."""
    empty = {"level": "", "text": "", "advice": ""}
    return next((f for f in answer.data["findings"] if f["check"] == check), empty)


@pytest.fixture
def nodes(cluster: ClusterFactory) -> list[DevNode]:
    made = cluster(3, voters="agent")
    assert ask(made["n1"], "found", "--expect", "3", "--min-votes", "2").code == OK
    return made.nodes


@pytest.mark.slow
def test_a_node_with_another_address_is_told_that_others_call_it_failed(nodes: list[DevNode]) -> None:
    n1, _, n3 = nodes
    n3.kill()
    wait_for(lambda: n1.members()["n3"] == "failed", PATIENCE_S, "n1 to see n3 fail")
    address = n3.bind_addr.partition(":")[0]
    configure(n3, f'"bind": "{address}:', f'"bind": "{address}3:')
    n3.start()
    wait_for(
        lambda: f"n1 shows it failed at {address}" in found(ask(n3, "doctor"), "status")["text"],
        PATIENCE_S,
        "the doctor to ask the other agents",
    )
    assert "silent: n3 (failed)" in found(ask(n1, "doctor"), "quorum")["text"]


@pytest.mark.slow
def test_a_renamed_node_is_told_how_to_keep_its_place(nodes: list[DevNode]) -> None:
    n1, _, n3 = nodes
    n3.leave()
    configure(n3, '"node_name": "n3"', '"node_name": "db3"')
    n3.start()
    wait_for(lambda: n1.members().get("db3") == "alive", PATIENCE_S, "n1 to see db3")
    advice = "`polity voters replace n3 db3`"

    def enrolment() -> str:
        return found(ask(n3, "doctor"), "enrolment")["advice"]

    wait_for(lambda: advice in enrolment(), PATIENCE_S, "the advice", seen=enrolment)
    n3.kill_voter()
    for file in n3.state_dir.glob("polity@db3.ledger*"):
        file.unlink()
    rename_ledger(n3, "n3", "db3")
    refused = ask(n3, "doctor")
    assert refused.code == UNFIT
    assert "call the file polity@n3.ledger again" in found(refused, "ledger")["advice"]
    assert advice in found(refused, "ledger")["advice"]
    # Do what it says.
    rename_ledger(n3, "db3", "n3")
    n3.start_voter()
    wait_for(lambda: ask(n3, "voters", "replace", "n3", "db3").code == OK, PATIENCE_S, "db3 to replace n3")
    assert ask(n3, "doctor").code == OK


def test_a_half_rotated_key_is_found_and_not_shown(cluster: ClusterFactory) -> None:
    old, new = (base64.b64encode(letter * 16).decode() for letter in (b"o", b"n"))
    made = cluster(2, voters="agent", serf_config={"encrypt_key": old})
    n1, n2 = made.nodes

    def wait_for_keys(level: str, words: str) -> None:
        def is_said() -> bool:
            answer = ask(n1, "doctor")
            assert not any(key[:8] in json.dumps(answer.data) for key in (old, new))
            keys = found(answer, "keys")
            return keys["level"] == level and words in keys["text"] + keys["advice"]

        wait_for(is_said, PATIENCE_S, f"the doctor to say {words!r}")

    wait_for_keys("ok", "one key")
    with n1.serf() as serf:
        serf.install_key(new)
    wait_for_keys("warn", "on all nodes")
    n2.restart()  # without a keyring file it forgets the new key
    made.wait_converged()
    wait_for_keys("warn", "-install NEW")
    n2.pause_serf()
    wait_for_keys("ok", "not compared")
