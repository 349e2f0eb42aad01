"""`polity voters rescue`, after most voters were lost permanently."""

import json
import os
import socket
import subprocess
import sys
from typing import Any

import pytest

from polity_cli.core.consensus.rescue import TERM_JUMP
from polity_cli.devcluster import DevNode, wait_for
from tests.core.membership.five_voters import ROLES, Five, rows
from tests.core.membership.five_voters import five as five
from tests.proofs.simulator.voter_lists import POLITY
from tests.real.cluster.commands import (
    NO,
    NO_QUORUM,
    UNFIT,
    UNKNOWN,
    ask,
    bootstrapped,
    ledger_files,
    ok,
    start,
    wait_until_all_know,
)
from tests.support.clusters import ClusterFactory
from tests.support.releases import LATEST, exported, install
from tests.support.shapes import mismatches

SURE = "--i-know-that-decisions-may-be-lost"


def lose_ledger(node: DevNode) -> None:
    for file in ledger_files(node):
        file.unlink()


def answering(node: DevNode) -> set[str]:
    rows = ask(node, "voters").data.get("voters", [])
    return {row["node"] for row in rows if row.get("answers")}


def wait_until_refused(node: DevNode, *command: str, other: str) -> None:
    """Waits until an error of the command names the other polity. Until then it must decide nothing."""

    def refused() -> bool:
        answer = ask(node, *command, "--timeout", "5")
        assert answer.code in (UNFIT, NO_QUORUM, UNKNOWN), answer
        return answer.code == UNFIT and other in answer.data["error"]

    wait_for(refused, 40, f"{' '.join(command)} on {node.name} to meet polity {other}")


def findings(node: DevNode) -> dict[str, str]:
    """The level of each check of `polity doctor` on a node."""
    return {row["check"]: row["level"] for row in ask(node, "doctor").data["findings"]}


@pytest.mark.slow
def test_the_last_of_three_voters_is_rescued_and_decides_alone(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    n1, n2, n3 = nodes.nodes
    ok(ask(n2, "elect", "leader"))
    wait_until_all_know(nodes, "leader", 1)
    n2.kill()
    n3.kill()
    pending = ok(ask(n1, "voters", "rescue", SURE)).data["pending"]
    assert [(step["kind"], step["role"]) for step in pending] == [("lost_holder", "leader")]
    lost = ask(n1, "elect", "leader")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n2", 1 + TERM_JUMP), lost
    ok(ask(n1, "recall", "leader", "--holder", "n2"))
    assert ok(ask(n1, "elect", "leader")).data["votes"]["population"] == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", ["agent", *(pytest.param(kind, marks=pytest.mark.release) for kind in ("hook", "released"))]
)
def test_a_rescue_is_refused_while_permanent_voters_have_a_quorum(
    cluster: ClusterFactory, kind, tmp_path
) -> None:
    nodes = bootstrapped(cluster(3, voters="hook" if kind == "hook" else "agent"), "--min-votes", "2")
    n1, n2, n3 = nodes.nodes
    if kind == "released":
        install(n2, exported(LATEST, tmp_path))
    n3.kill()
    for ledger in ((), ("--state-dir", str(n3.state_dir))):
        refused = ask(n1, "voters", "rescue", SURE, *ledger)
        assert refused.code == UNFIT, refused
        assert "still has a quorum" in refused.data["error"]
    assert ok(ask(n1, "elect", "leader")).data["term"] == 1

    n2.kill()
    n1.restart()
    ok(ask(n1, "voters", "rescue", SURE))


@pytest.mark.release
def test_the_manual_s_steps_for_permanent_voters_work_right_after_the_loss(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(5, voters="agent"))
    n1, n2, *lost = nodes.nodes
    ok(ask(lost[0], "elect", "primary"))
    wait_until_all_know(nodes, "primary", 1)
    for node in lost:
        node.kill()
    ok(ask(n2, "voters", "rescue", "--show"))
    rescued = ok(ask(n1, "voters", "rescue", SURE)).data
    ok(ask(n2, "dissolve", "--yes"))
    ok(ask(n1, "voters", "sync", "--wait"))
    (step,) = rescued["pending"]
    ok(ask(n1, *step["command"].split()[1:]))
    assert ok(ask(n2, "elect", "primary", "--wait")).data["term"] > TERM_JUMP


@pytest.mark.release
def test_after_a_rescue_other_survivors_can_join(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(5, voters="agent"))
    n1, n2, n3, n4, n5 = nodes.nodes
    ok(ask(n3, "elect", "lost holder"))
    ok(ask(n2, "elect", "kept"))
    ok(ask(n4, "elect", "recalled"))
    ok(ask(n1, "recall", "recalled"))
    for role, term in (("lost holder", 1), ("kept", 1), ("recalled", 2)):
        wait_until_all_know(nodes, role, term)
    for node in (n3, n4, n5):
        node.kill()
    lose_ledger(n3)
    lose_ledger(n4)
    stuck = ask(n1, "recall", "lost holder", "--timeout", "4")
    assert stuck.code in (NO_QUORUM, UNKNOWN), stuck

    shown = ok(ask(n2, "voters", "rescue", "--show")).data
    assert shown["population"] == 5
    known = {row["role"]: (row["holder"], row["term"]) for row in shown["roles"]}
    assert known == {"lost holder": ("n3", 1), "kept": ("n2", 1), "recalled": (None, 2)}
    assert ask(n1, "voters", "rescue").code == 2
    assert "rescue" not in findings(n1)

    rescued = ok(ask(n1, "voters", "rescue", SURE)).data
    assert mismatches(rescued) == []
    assert rescued["polity"] != shown["polity"] == rescued["old_polity"]
    assert findings(n1)["rescue"] == "warn"

    # The other survivor still belongs to the old polity, and its commands report that. Commands on n1 may end
    # before they notice it, since they need no other voter, but `doctor` waits.
    wait_until_refused(n2, "who", "kept", other=rescued["polity"])
    wait_for(lambda: findings(n1).get("polities") == "FAIL", 40, "`doctor` on n1 to notice n2")
    n2.kill()
    lose_ledger(n2)
    start(n2)
    nodes.wait_converged()
    # A voter to be added must answer within a second, but Serf has only just rejoined it.
    wait_for(lambda: "n2" in answering(n1), 30, "n2 to answer n1")
    added = ok(ask(n1, "voters", "add", "n2")).data
    assert set(added["carried"]) >= {"lost holder", "kept", "recalled"}
    assert (added["after"]["population"], added["after"]["quorum"]) == (2, 2)
    lost = ask(n1, "elect", "lost holder")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n3", 1 + TERM_JUMP), lost
    held = ok(ask(n2, "elect", "kept")).data
    assert (held["outcome"], held["term"]) == ("held", 1 + TERM_JUMP)
    recalled = ok(ask(n2, "recall", "lost holder", "--holder", "n3")).data
    assert recalled["term"] == 2 + TERM_JUMP
    assert ok(ask(n2, "elect", "lost holder")).data["term"] == 3 + TERM_JUMP
    assert ok(ask(n1, "elect", "recalled")).data["term"] == 3 + TERM_JUMP

    # A voter that returns with its old ledger decides nothing, and commands report its polity.
    start(n5)
    nodes.wait_converged()
    for command in ("who", "elect", "recall"):
        wait_until_refused(n5, command, "kept", other=rescued["polity"])
    wait_for(lambda: findings(n1).get("polities") == "FAIL", 40, "`doctor` on n1 to notice n5")
    n5.kill()
    lose_ledger(n5)
    start(n5)
    nodes.wait_converged()
    ok(ask(n5, "voters", "sync"))
    three = ok(ask(n5, "voters")).data
    assert (three["population"], three["quorum"], three["polity"]) == (3, 2, rescued["polity"])
    assert ask(n5, "who", "kept").data["term"] == 1 + TERM_JUMP


@pytest.fixture
def rescue_command(five: Five):
    no_serf = socket.socket()
    no_serf.bind(("127.0.0.1", 0))
    clean = {k: v for k, v in os.environ.items() if not k.startswith(("SERF_", "POLITY_"))}
    env = clean | {"POLITY_CONFIG": os.devnull, "POLITY_STATE_DIR": str(five.state)}
    env["SERF_RPC_ADDR"] = f"127.0.0.1:{no_serf.getsockname()[1]}"

    def command(*words: str) -> subprocess.CompletedProcess[str]:
        argv = [sys.executable, "-m", "polity_cli", "voters", "rescue", *words]
        return subprocess.run(argv, env=env, capture_output=True, text=True, timeout=60, check=False)

    with no_serf:
        yield command


def answer(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    shown = json.loads(done.stdout)
    assert mismatches(shown) == []
    assert isinstance(shown, dict)
    return shown


@pytest.mark.slow
def test_without_the_flag_nothing_is_done_and_the_error_says_what_may_be_lost(
    five: Five, rescue_command
) -> None:
    before = rows(five.path)
    for words in ((), ("--show", SURE), ("--jump", "1", SURE)):
        done = rescue_command(*words, "--json")
        assert done.returncode == 2, done
        assert answer(done)["outcome"] == "error"
        assert rows(five.path) == before
    shown = rescue_command()
    assert "n2, n3, n4, n5" in shown.stderr
    assert "a rescue loses all decisions" in shown.stderr
    assert SURE in shown.stderr


def test_show_lists_all_roles_and_changes_nothing(five: Five, rescue_command) -> None:
    before = rows(five.path)
    shown = answer(rescue_command("--show", "--json"))
    assert (shown["outcome"], shown["epoch"], shown["quorum"]) == ("shown", 1, 3)
    assert {row["role"]: (row["holder"], row["term"], row["known"]) for row in shown["roles"]} == {
        ROLES[0]: ("n3", 1, "confirmed"),
        ROLES[1]: (None, 2, "confirmed"),
        ROLES[2]: ("n4", 1, "accepted"),
        ROLES[3]: (None, 0, "promised"),
    }
    text = rescue_command("--show").stdout
    assert all(role in text for role in ROLES)
    assert rows(five.path) == before


def test_a_rescue_cannot_be_repeated(five: Five, rescue_command) -> None:
    shown = answer(rescue_command(SURE, "--json", "--jump", "9"))
    assert (shown["outcome"], shown["population"], shown["quorum"]) == ("rescued", 1, 1)
    assert shown["old_polity"] == POLITY.hex()
    assert {row["role"]: (row["old_term"], row["term"]) for row in shown["roles"]} == {
        ROLES[0]: (1, 11),
        ROLES[1]: (2, 12),
        ROLES[2]: (1, 11),
        ROLES[3]: (0, 10),
    }
    assert five.ledger("n1").me().polity.hex() == shown["polity"]
    assert rescue_command(SURE).returncode == 8
