"""A group of more than ten real nodes loses all its voters, reports that once, and is rescued."""

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import AGENT, OPTIONS, record_of, voters_of, wait_for_agents
from tests.real.cluster.commands import OK

_TIMEOUT_S = 240


@pytest.mark.release
@pytest.mark.alone
def test_spares_report_the_loss_of_all_voters_and_the_recovery(cluster, tmp_path):
    (mail := tmp_path / "mail").touch()
    (config := tmp_path / "polity.toml").write_text(
        f"[voters]\nmax_voters = 3\n[notify]\nexec = 'cat >>{mail}'\n"
    )
    env = OPTIONS["env"] | {"POLITY_CONFIG": str(config)}
    group = cluster(3, **OPTIONS | {"agent_command": (*AGENT, "--expect", "3"), "env": env})
    voters = list(group.nodes)
    wait_for(lambda: all(map(voters_of, voters)), _TIMEOUT_S, "the bootstrap")
    spares = [group.add_node() for _ in range(11)]
    wait_for_agents(group, "[0-9a-f]{8}")

    for node in voters:
        node.kill()
    rescuer = max(spares, key=lambda node: node.name)
    wait_for(lambda: "cannot reach a quorum" in mail.read_text(), _TIMEOUT_S, "the notification")
    checks = rescuer.polity("doctor").stdout
    assert "has not read the [notify] table" not in checks
    assert mail.read_text().count("cannot reach a quorum") == 1

    sent = mail.read_text()
    rescue = rescuer.polity("voters", "rescue", "--i-know-that-decisions-may-be-lost", timeout_s=_TIMEOUT_S)
    assert rescue.returncode == OK, rescue.stderr
    cluster_id = record_of(rescuer).polity
    wait_for(lambda: all(record_of(it).polity == cluster_id for it in spares), _TIMEOUT_S, "all to follow")
    wait_for(lambda: "quorum" in mail.read_text().removeprefix(sent), _TIMEOUT_S, "the all-clear")
    assert "the whole cluster was down" not in mail.read_text()
