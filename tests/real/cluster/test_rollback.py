"""Ledgers that were rolled back or copied: voters refuse them, and commands say how to replace them."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, DevNode
from tests.real.cluster.commands import (
    NO,
    NO_QUORUM,
    OK,
    UNFIT,
    Answer,
    ask,
    bootstrapped,
    ledger_files,
    ledger_of,
    start,
    wait_until_gossiped,
)
from tests.support.clusters import ClusterFactory


def ok(answer: Answer) -> Answer:
    assert answer.code == OK, answer
    return answer


def three(cluster: ClusterFactory) -> DevCluster:
    nodes = cluster(3, voters="agent")
    ok(ask(nodes["n1"], "found", "--expect", "3", "--min-votes", "2"))
    return nodes


def keep(node: DevNode, folder: Path) -> None:
    """Copies a node's ledger while it is closed, like a snapshot of its disk."""
    node.kill()
    folder.mkdir()
    for file in ledger_files(node):
        shutil.copy(file, folder / file.name)
    start(node)


def put_back(node: DevNode, folder: Path) -> None:
    node.kill()
    for file in ledger_files(node):
        file.unlink()
    for file in folder.iterdir():
        shutil.copy(file, node.state_dir / file.name)
    start(node)


def move_away(node: DevNode) -> None:
    """Moves a node's ledger away, as the error messages advise."""
    node.kill_voter()
    aside = node.folder / "set-back"
    aside.mkdir()
    for file in ledger_files(node):
        shutil.move(file, aside / file.name)
    start(node)


def found_by(node: DevNode, check: str) -> tuple[str, str, str] | None:
    """Level, text and advice of a check of `polity doctor` on a node, if it is reported."""
    for finding in ask(node, "doctor").data["findings"]:
        if finding["check"] == check:
            return finding["level"], finding["text"], finding["advice"]
    return None


@pytest.mark.slow
def test_a_rolled_back_voter_is_ignored_until_it_gets_a_new_ledger(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    nodes = three(cluster)
    n1, n2, n3 = nodes.nodes
    keep(n2, tmp_path / "snapshot")
    nodes.wait_converged()
    # n1 and n2 elect n1. The voter of n3 is down, but a query on n3 learns the result.
    n3.kill_voter()
    assert ok(ask(n1, "elect", "leader")).data["term"] == 1
    # More changes than the events that Serf repeats to a returning node.
    for role in map(str, range(6)):
        ok(ask(n1, "elect", role))
    assert ok(ask(n3, "who", "leader")).data["holder"] == "n1"

    n1.kill()
    put_back(n2, tmp_path / "snapshot")
    start(n3)
    nodes.wait_converged()
    # Two of three voters answer. One of them has forgotten that it voted.
    refused = ask(n3, "elect", "leader", "--timeout", "8")
    assert refused.code in (NO_QUORUM, 6), refused
    assert "n2" in refused.data["silent"], refused
    assert "n2: its ledger was rolled back" in refused.stderr, refused
    assert "`polity voters add n2`" in refused.stderr, refused
    shown = ask(n3, "who", "leader", "--verbose", "--timeout", "3")
    assert "(ignored: its ledger was rolled back" in shown.stderr, shown

    answer = ask(n3, "voters")
    rows = {row["node"]: row for row in answer.data["voters"]}
    assert [(rows[n]["set_back"], rows[n]["answers"]) for n in ("n2", "n3")] == [(True, False), (False, True)]
    assert answer.data["has_quorum"] is False, answer
    assert "n2: its ledger was rolled back" in answer.data["hint"]
    level, text, advice = found_by(n3, "set back") or ("", "", "")
    assert (level, text.partition(":")[0]) == ("FAIL", "n2")
    assert "move the ledger away with its -wal and -shm files" in advice
    named = ask(n3, "voters", "add", "n2")
    assert named.code == UNFIT, named
    assert "the ledger of n2 was rolled back" in named.data["error"], named

    n1.start()
    nodes.wait_converged()
    move_away(n2)
    changed = ok(ask(n3, "voters", "add", "n2")).data
    assert (changed["enrols"], changed["strikes"]) == (["n2"], ["n2"])
    lost = ask(n2, "elect", "leader")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n1", 1), lost
    for node in (n1, n3):
        assert all(row["answers"] and not row["set_back"] for row in ok(ask(node, "voters")).data["voters"])
        assert found_by(node, "set back") is None
    n1.kill()
    assert ok(ask(n3, "elect", "other")).data["votes"]["yes"] >= 2, "the new voter of n2 counts"


@pytest.mark.slow
def test_a_rescue_names_rolled_back_voters_and_succeeds_once_they_have_new_ledgers(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    nodes = three(cluster)
    n1, *restored = nodes.nodes
    for node in restored:
        keep(node, tmp_path / node.name)
    nodes.wait_converged()
    for role in map(str, range(6)):
        ok(ask(n1, "elect", role))
    ok(ask(n1, "voters"))
    for node in restored:
        put_back(node, tmp_path / node.name)
    nodes.wait_converged()
    nodes.wait_for(
        lambda: sum(row["set_back"] for row in ask(n1, "voters").data["voters"]) == 2, 60, "both rollbacks"
    )

    rescue = "voters", "rescue", "--i-know-that-decisions-may-be-lost"
    misplaced = ask(restored[0], *rescue)
    assert (misplaced.code, "on n1 instead" in misplaced.data["hint"]) == (UNFIT, True), misplaced
    refused = ask(n1, *rescue)
    assert (refused.code, "waiting" in refused.stderr) == (UNFIT, False), refused
    assert "n2, n3: their ledgers were rolled back" in refused.data["error"], refused
    assert refused.data["hint"].startswith("on n2, n3, disable any cron line"), refused

    for node in restored:
        move_away(node)
    ok(ask(n1, *rescue))
    for node in restored:
        ok(ask(node, "dissolve", "--yes"))
    ok(ask(n1, "voters", "sync"))
    assert ok(ask(restored[0], "voters")).data["population"] == 3
    assert ok(ask(restored[0], "who", "5")).data["holder"] == "n1"


def serial_of(node: DevNode) -> int:
    with closing(sqlite3.connect(ledger_of(node))) as db:
        ((serial,),) = db.execute("SELECT serial FROM self").fetchall()
    return int(serial)


@pytest.mark.release
def test_a_rolled_back_ledger_is_noticed_after_later_elections(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    nodes = three(cluster)
    n1, n2, n3 = nodes.nodes
    keep(n2, tmp_path / "snapshot")
    nodes.wait_converged()
    n3.kill_voter()
    assert ok(ask(n1, "elect", "leader")).data["term"] == 1
    assert ok(ask(n3, "who", "leader")).data["holder"] == "n1"
    lost = serial_of(n2)
    # Otherwise an earlier query could reach n2 and reveal the rollback too soon.
    wait_until_gossiped(nodes)

    n1.kill()
    put_back(n2, tmp_path / "snapshot")
    start(n3)
    nodes.wait_converged()
    # A candidate without a ledger knows nothing of n2. Its elections give n2 as many changes as n2 has lost.
    nowhere = str(tmp_path / "nowhere")
    for number in range(20):
        if serial_of(n2) > lost:
            break
        ok(ask(n3, "elect", f"other-{number}", "--state-dir", nowhere, "--wait", "--timeout", "30"))
    assert serial_of(n2) > lost
    refused = ask(n3, "elect", "leader", "--timeout", "8")
    assert refused.code in (NO_QUORUM, 6), refused
    assert "n2: its ledger was rolled back" in refused.stderr, refused
    # Now the voter knows it too, and ignores all candidates.
    assert ask(n3, "elect", "another", "--state-dir", nowhere, "--timeout", "8").code in (NO_QUORUM, 6)
    assert (found_by(n2, "set back") or ("",))[0] == "FAIL"


@pytest.mark.slow
def test_a_restarted_voter_is_not_mistaken_for_a_rolled_back_one(
    cluster: ClusterFactory,
) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    for turn in range(3):
        for node in nodes.nodes:
            ok(ask(node, "elect", f"{node.name}-{turn}"))
        nodes.nodes[turn].kill()
        nodes.heal()
    for node in nodes.nodes:
        assert not any(row["set_back"] for row in ok(ask(node, "voters")).data["voters"])


@pytest.mark.release
def test_a_copied_ledger_is_reported_until_its_node_gets_a_new_one(
    cluster: ClusterFactory,
) -> None:
    nodes = three(cluster)
    n1, n2, _ = nodes.nodes
    n4 = nodes.add_node()
    nodes.wait_converged()
    n2.kill()
    n4.kill_voter()
    for file in ledger_files(n4):
        file.unlink()
    for file in ledger_files(n2):
        shutil.copy(file, str(ledger_of(n4)) + file.name.removeprefix(ledger_of(n2).name))
    start(n2)
    nodes.wait_converged()

    # The node refuses the unchanged copy.
    level, text, advice = found_by(n4, "ledger") or ("", "", "")
    assert (level, "belongs to the node 'n2'" in text) == ("FAIL", True), text
    assert "move it away" in advice
    # If the copy names its new node, other nodes do not count its votes.
    with closing(sqlite3.connect(ledger_of(n4))) as db:
        db.execute("UPDATE self SET node = 'n4'")
        db.commit()
    start(n4)
    level, text, advice = found_by(n4, "copies") or ("", "", "")
    assert (level, text) == ("FAIL", "n4 answers with the voter id of n2: its ledger is a copy")
    assert "move the ledger away with its -wal and -shm files" in advice
    assert (found_by(n1, "copies") or ("",))[0] == "warn"
    answer = ok(ask(n1, "voters"))
    assert "n4: the ledger is a copy of another node's" in answer.data["hint"], answer
    assert ok(ask(n1, "elect", "leader")).data["votes"]["population"] == 3
    assert found_by(n1, "set back") is None, "the copy must not affect the original"
    refused = ask(n1, "voters", "add", "n4")
    assert refused.code == UNFIT, refused

    move_away(n4)
    assert ok(ask(n1, "voters", "add", "n4")).data["enrols"] == ["n4"]
    assert found_by(n4, "copies") is None
    assert found_by(n4, "enrolment") == ("ok", "n4 is one of the 4 voters", "")
