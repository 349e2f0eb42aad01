"""The hints of `polity doctor` about [notify] work on a node without systemd."""

import re
from types import SimpleNamespace

import pytest

from polity_cli.core.wire.report import NodeReport
from polity_cli.devcluster import wait_for
from polity_cli.doctor import agent_version
from polity_cli.doctor.agent_process import how_to_reload
from tests.doctor.on_nodes import TIMEOUT_S, found
from tests.real.cluster.commands import OK, ask


@pytest.mark.slow
def test_following_the_hints_makes_the_agent_notify(cluster, tmp_path):
    config = tmp_path / "polity.toml"
    config.touch()
    (node,) = cluster(1, voters="agent", env={"POLITY_CONFIG": str(config)}).nodes
    assert ask(node, "found", "--expect", "1", "--wait").code == OK
    config.write_text('[notify]\nexec = "true"\n')

    def finding():
        return found(ask(node, "doctor"), "notify")

    assert finding()["advice"] == "run `polity agent --reload`"
    assert node.polity("agent", "--reload").returncode == OK
    wait_for(lambda: finding()["level"] == "ok", TIMEOUT_S, "the reload")
    node.kill_voter()
    assert re.match(r"run `polity agent --(install|detach)` as the user who", finding()["advice"])


def test_an_agent_of_another_version_is_restarted_rather_than_reloaded(monkeypatch):
    monkeypatch.setattr(agent_version, "read_reports", lambda *_, **__: {"n1": NodeReport("0.1.0")})
    assert how_to_reload(None, SimpleNamespace(node="n1")).startswith("restart ")
