"""Failover during a partition: the majority takes over the minority's roles, and nothing runs twice."""

from pathlib import Path
from typing import cast

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.commands import LOST, NO, OK, ask, register_of, wait_until_all_know
from tests.real.netns.cluster import NetCluster, NetNode
from tests.support.privileges import AS_NOBODY

ROLES = """
[roles.theirs]
takeover_delay = 2

[roles.ours]
takeover_delay = 30
"""


def hold(node: NetNode, role: str) -> int:
    """Lets the node hold the role and returns the term. Other candidates wait a moment before they stand."""
    answer = ask(node, "elect", role)
    if answer.code == NO:
        assert ask(node, "recall", role).code == OK
        answer = ask(node, "elect", role)
    assert answer.code == OK, answer
    term = answer.data["term"]
    assert isinstance(term, int), answer
    return term


@pytest.mark.release
def test_only_roles_of_the_minority_are_taken_over(networks: None, tmp_path: Path) -> None:
    config = tmp_path / "polity.toml"
    config.write_text(ROLES)
    with NetCluster(5, env={"POLITY_CONFIG": str(config)}) as cluster:
        n1, n2, n3, _, _ = cluster.nodes
        assert n1.polity("found", "--expect", "5", "--wait").returncode == OK
        before = {"theirs": hold(n1, "theirs"), "ours": hold(n3, "ours")}
        for role, term in before.items():
            wait_until_all_know(cast(DevCluster, cluster), role, term)
        cluster.cut(["n1", "n2"], ["n3", "n4", "n5"])
        wait_for(
            lambda: register_of(n3, "theirs").confirmed.holder in ("n3", "n4", "n5"), 60, "a successor of n1"
        )
        assert register_of(n3, "theirs").confirmed.term == before["theirs"] + 2
        assert register_of(n1, "theirs").confirmed.term == before["theirs"], "n1 cannot know yet"
        gone = f"ours: n3 holds it (term {before['ours']}) and is failed in Serf"
        for node in (n1, n2):
            wait_for(lambda node=node: gone in node.voter_log.read_text(), 60, f"{node.name} to miss n3")
        cluster.heal()
        back = f"ours: n3 holds it (term {before['ours']}) and is back; failover is cancelled"
        for node in (n1, n2):
            wait_for(lambda node=node: back in node.voter_log.read_text(), 30, f"{node.name} to see n3")
        now = {role: ask(n1, "who", role).data for role in before}
        assert (now["ours"]["holder"], now["ours"]["term"]) == ("n3", before["ours"])
        assert now["theirs"]["term"] == before["theirs"] + 2, "no node may take it back"


BOUNDS = ("--check", "0.5", "--grace", "2.5", "--kill-grace", "1")


def clock(path: Path) -> tuple[str, ...]:
    """A command that ignores TERM and records the times at which it runs."""
    return "/bin/sh", "-c", f'trap "" TERM; while :; do date +%s.%N >>{path}; sleep 0.05; done'


def ticks(path: Path) -> list[float]:
    """The recorded times, without an incomplete last line."""
    return [float(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []


@pytest.mark.slow
def test_a_command_on_an_isolated_node_ends_before_another_node_starts_it(
    networks: None, tmp_path: Path, sudo: str
) -> None:
    """With --no-new-privileges this holds even if the command tries to become root."""
    shell, option, text = clock(tmp_path / "n1")
    text = f"{sudo} timeout -s KILL 40 {shell} {option} '{text}' || {{ {text}; }}"
    line = ("run", "job", "--no-new-privileges", *BOUNDS, "--", shell, option, text)
    with NetCluster(5) as cluster:
        n1, n2, n3, _, _ = cluster.nodes
        assert n1.polity("found", "--expect", "5", "--wait").returncode == OK
        with n1.popen(*line, user=AS_NOBODY) as first:
            wait_for(lambda: bool(ticks(tmp_path / "n1")), 30, "n1 to run it")
            with n3.popen("run", "job", "--wait", *BOUNDS, "--", *clock(tmp_path / "n3")) as second:
                cluster.cut(["n1"], ["n2", "n3", "n4", "n5"])

                def seen() -> str:
                    second.kill()
                    return "\n".join(
                        [str(second.communicate()), *(n.voter_log.read_text() for n in (n2, n3))]
                    )

                wait_for(lambda: len(ticks(tmp_path / "n3")) > 20, 60, "n3 to run it", seen=seen)
                cluster.heal()
                assert first.wait(30) == LOST
                who = ask(n2, "who", "job").data
                assert (who["holder"], who["term"]) == ("n3", 3)
        ended, began = ticks(tmp_path / "n1")[-1], ticks(tmp_path / "n3")[0]
        assert ended < began, f"n3 began {ended - began:.2f} s before n1 had ended"
