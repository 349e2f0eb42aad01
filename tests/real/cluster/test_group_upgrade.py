"""A `--vote` group of the latest release is upgraded by replacing its instances, as the manual describes."""

from dataclasses import replace

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import (
    CRON_LINE,
    OPTIONS,
    TIMEOUT_S,
    record_of,
    wait_for_agents,
    wait_for_voters,
)
from tests.real.cluster.commands import NO, OK, ask, ask_all, describe, ok
from tests.support.releases import LATEST, exported

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def cron_run(nodes):
    """Run the election on all nodes at once, and return the term of its only winner."""
    answers = ask_all(nodes, *CRON_LINE)
    assert sorted(answer.code for answer in answers) == [OK] + [NO] * (len(nodes) - 1), describe(answers)
    return next(answer.data["term"] for answer in answers if answer.code == OK)


def add_instance(group):
    """Start an instance, and return it once an old one may be terminated."""
    node = group.add_node()
    wait_for_agents(group)
    log = node.voter_log.read_text
    wait_for(lambda: "copied the roles' logs" in log(), TIMEOUT_S, "the copy of the logs", seen=log)
    ok(ask(node, "voters", "--ready", "--wait", "--timeout", "60"))
    return node


@pytest.mark.parametrize(
    "leaves", [pytest.param(True, id="leave"), pytest.param(False, id="power-off", marks=pytest.mark.release)]
)
def test_a_group_keeps_electing_while_new_instances_replace_the_old_ones(cluster, tmp_path, leaves):
    release = {"PYTHONPATH": str(exported(LATEST, tmp_path)), "PYTHONSAFEPATH": "1"}
    group = cluster(3, **OPTIONS | {"env": OPTIONS["env"] | release})
    n1, *_ = old_nodes = list(group.nodes)
    wait_for_agents(group)
    term = ok(ask(n1, "elect", "report", "--reason", "before the upgrade")).data["term"]
    before = record_of(n1)

    group.settings = replace(group.settings, env=OPTIONS["env"])
    for old in old_nodes:
        new = add_instance(group)
        assert cron_run(group.running) == term
        # Each instance holds the role when it goes, so that the others have to elect a successor.
        ok(ask(old, "recall", "report"))
        old_term = ok(ask(old, "elect", "report")).data["term"]
        if leaves:
            ok(ask(old, "leave"))
            old.leave()
        else:
            old.kill()
        ok(ask(new, "elect", f"after-{old.name}"))
        group.wait_converged()
        new_term = cron_run(group.running)
        assert term < old_term < new_term
        term = new_term

    for node in group.running:
        wait_for_voters(node, "n4 n5 n6")
        after = record_of(node)
        assert after.polity == before.polity, "a rescue or a bootstrap has created another cluster"
        assert after.current.rule == before.current.rule
    ok(ask(new, "voters", "--ready", "--wait", "--timeout", "60"))
    assert cron_run(group.running) == term
    log = ok(ask(new, "log", "report", "-n", "100")).data["tenures"]
    assert (1, "n1", "before the upgrade") in [(row["term"], row["holder"], row["reason"]) for row in log]
