"""Failover on real agents: only roles with a [roles.NAME] table move away from failed nodes."""

import shlex
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from polity_cli.devcluster import DevNode, wait_for
from polity_cli.roles.failover.policy import stagger_s
from tests.real.cluster.commands import LOST, NO, OK, VACANT, ask, bootstrapped, register_of
from tests.real.cluster.runs import clock, end, pid_in, running
from tests.support.clusters import ClusterFactory

WAIT_LIMIT_S = 60

# The role `fast` is taken over as soon as Serf reports its holder failed.
ROLES = """
[roles.fast]
takeover_delay = 0

[roles.slow]
takeover_delay = 60

[roles.picky]
takeover_delay = 0
only_if = 'test "$POLITY_NODE" = LAST || test "$POLITY_NODE" = n1'

[roles.nobodys]
candidate = true
only_if = ["false"]
"""


def configured(folder: Path, text: str) -> dict[str, str]:
    config = folder / "polity.toml"
    config.write_text(text)
    return {"POLITY_CONFIG": str(config)}


def hold(node: DevNode, role: str) -> None:
    """Let the node hold the role. A recall and an election by hand are faster than the candidates."""
    if ask(node, "elect", role).code == NO:
        assert ask(node, "recall", role).code in (OK, VACANT)
        assert ask(node, "elect", role).code == OK


def holder(node: DevNode, role: str) -> str | None:
    """The holder that the node's own voter has recorded."""
    return register_of(node, role).confirmed.holder


def has_holder_after(node: DevNode, role: str, term: int) -> bool:
    """Whether the node's own voter has recorded a holder in a later term."""
    tenure = register_of(node, role).confirmed
    return tenure.holder is not None and tenure.term > term


def test_another_node_takes_over_the_role_of_a_dead_holder(cluster: ClusterFactory, tmp_path: Path) -> None:
    env = configured(tmp_path, "[roles.leader]\ntakeover_delay = 0\n")
    n1, n2, *_ = bootstrapped(cluster(4, voters="agent", env=env)).nodes
    hold(n1, "leader")
    n1.kill()
    wait_for(lambda: holder(n2, "leader") in ("n2", "n3", "n4"), WAIT_LIMIT_S, "a successor")


@pytest.mark.slow
def test_agents_take_over_the_configured_roles(cluster: ClusterFactory, tmp_path: Path) -> None:
    survivors = {"n2", "n3", "n4"}
    first, *_, last = sorted(survivors, key=lambda name: stagger_s(name, survivors, "picky", 0))
    nodes = bootstrapped(cluster(4, voters="agent", env=configured(tmp_path, ROLES.replace("LAST", last))))
    n1, n2, n3, n4 = nodes.nodes
    for role in ("fast", "slow", "picky"):
        hold(n1, role)
    before = {role: ask(n2, "who", role).data["term"] for role in ("fast", "slow", "picky")}
    bounds = ("--check", "0.3", "--grace", "2", "--kill-grace", "0.2")
    started = tmp_path / "started"
    with ExitStack() as runs:
        old = runs.enter_context(running(n1, "job", *bounds, "--", *clock(started)))
        pid_in(started)
        words = ("--", "/bin/sh", "-c", "echo $POLITY_TERM")
        retry = ("--check", "0.3", "--grace", "4", "--kill-grace", "0.5")
        waiting = runs.enter_context(running(n2, "job", "--wait", *retry, *words))
        assert waiting.stderr is not None
        while "n1 holds job (term 1)" not in (line := waiting.stderr.readline()):
            assert line, "it ended without standing by"
        n1.kill()
        assert end(old)[0] == LOST, "its command ended before another node held the role"
        wait_for(lambda: holder(n2, "fast") in survivors, WAIT_LIMIT_S, "a successor")
        wait_for(lambda: holder(n2, "picky") == last, WAIT_LIMIT_S, "the only fit node to take over")
        assert end(waiting)[:2] == (0, "3\n")
    for node in (n2, n3, n4):
        wait_for(lambda node=node: "slow: n1 holds it" in node.voter_log.read_text(), 5, "n1 to be missed")
    n1.start()
    for node in (n2, n3, n4):
        wait_for(
            lambda node=node: (
                f"slow: n1 holds it (term {before['slow']}) and is back" in node.voter_log.read_text()
            ),
            WAIT_LIMIT_S,
            f"{node.name} to see n1 come back",
        )
    now = {role: ask(n3, "who", role).data for role in ("fast", "slow", "picky")}
    assert (now["slow"]["holder"], now["slow"]["term"]) == ("n1", before["slow"]), "n1 came back in time"
    assert (now["fast"]["term"], now["picky"]["term"]) == (before["fast"] + 2, before["picky"] + 2)
    taken = "taken over from n1, which is gone"
    logs = "".join(node.voter_log.read_text() for node in (n2, n3, n4))
    taken_over = [line for line in logs.splitlines() if "fast: " in line and taken in line]
    assert len(taken_over) == 1, "one node took it over, and the others saw that"
    unfit = "this node is not eligible to take over: only_if exited with status 1"
    # At most once: the role may have been taken while this node was busy with another one.
    assert nodes[first].voter_log.read_text().count(f"picky: {unfit}") <= 1
    assert [node.voter_log.read_text().count(f"nobodys: {unfit}") for node in (n2, n3, n4)] == [1, 1, 1]
    assert ask(n3, "who", "nobodys").code == VACANT

    # A role that is recalled from a living node moves to another one.
    loser = now["fast"]["holder"]
    assert ask(n1, "recall", "fast").code == OK

    wait_for(lambda: has_holder_after(n2, "fast", now["fast"]["term"]), WAIT_LIMIT_S, "a new holder")
    taker = holder(n2, "fast")
    assert taker != loser

    # A node that leaves the cluster gracefully is gone as well.
    assert taker is not None
    nodes[taker].leave()
    other = n1 if taker == "n2" else n2
    wait_for(lambda: holder(other, "fast") not in (taker, None), WAIT_LIMIT_S, "a successor of it")


HOOK = shlex.quote(str(Path(sys.executable).parent / "polity-hook"))


def hooks(*events: str, before: str = "") -> dict[str, object]:
    """Serf's configuration with the hook for queries, user events and these events."""
    return {"event_handlers": [f"{kind}={before}{HOOK}" for kind in ("query:polity", "user:polity", *events)]}


@pytest.mark.release
@pytest.mark.alone
def test_without_agents_even_slow_hooks_start_the_failover(cluster: ClusterFactory, tmp_path: Path) -> None:
    text = "[roles.soon]\ntakeover_delay = 0\n[roles.slow]\ntakeover_delay = 3600\n"
    events = "member-join,member-failed,member-leave,member-reap"
    busy = tmp_path / "busy"
    config = hooks(events, before=f"test -e {shlex.quote(str(busy))} && sleep 0.8; ")
    nodes = bootstrapped(cluster(4, voters="hook", env=configured(tmp_path, text), serf_config=config))
    n1, n2, n3, _ = nodes.nodes
    hold(n1, "soon")
    hold(n1, "slow")
    busy.touch()
    n1.kill()
    wait_for(lambda: holder(n2, "soon") in ("n2", "n3", "n4"), WAIT_LIMIT_S, "a successor")
    busy.unlink()
    assert ask(n3, "who", "slow", "--timeout", "60").data["holder"] == "n1"
    # On each node a process still waits for the delay of `slow`.
    again = n2.polity("succeed")
    assert again.returncode == OK
    assert again.stderr == "polity: another process on this node is already managing failover\n"
    n1.start()

    def is_settled() -> bool:
        done = n2.polity("succeed")
        return done.returncode == OK and not done.stderr

    wait_for(is_settled, WAIT_LIMIT_S, "the roles to be settled")
