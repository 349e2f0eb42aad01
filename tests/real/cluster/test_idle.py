"""Standby checks with real `polity run` processes, and transfers to a node without a standby."""

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import OK, ask, bootstrapped
from tests.real.cluster.runs import pid_in, running
from tests.support.sessions import session_on


@pytest.mark.release
def test_a_transfer_to_a_node_without_a_standby_is_refused_and_is_reported_if_forced(cluster, tmp_path):
    n1, n2, n3 = bootstrapped(cluster(3, voters="agent")).nodes
    line = ("web", "--service", "--lease", "5", "--", "sh", "-c")

    def warnings():
        return [found["text"] for found in ask(n3, "doctor").data["findings"] if found["check"] == "roles"]

    with running(n1, *line, f"echo $$ >{tmp_path}/n1; exec sleep 100"):
        pid_in(tmp_path / "n1")
        with running(n2, *line, f"echo $$ >{tmp_path}/n2; exec sleep 100"):
            assert ask(n1, "transfer", "web", "--to", "n3").code == 2
            wait_for(lambda: ask(n3, "who", "web").data["waiting"] == ["n2"], 20, "n2 to stand by")
            no_ledger = ("--state-dir", str(tmp_path))
            wait_for(
                lambda: ask(n3, "who", "web", *no_ledger).data["waiting"] == ["n2"], 20, "a voter's queue"
            )
            assert warnings() == []
            with session_on(n1) as session:
                session.transfer("web", "n3")  # As forced by 0.3.0, whose transfers do not expire.
            found = wait_for(warnings, 30, "doctor to warn")
            assert found == ["n3 holds web (term 3); nothing is running, because it was never started there"]
            assert 'polity_role_idle{holder="n3",role="web"} 1.0' in n1.polity("metrics").stdout
            assert ask(n1, "transfer", "web", "--to", "n2").code == OK
            assert warnings() == ["web has no standby"]
            pid_in(tmp_path / "n2")


@pytest.mark.slow
def test_an_ineligible_standby_reports_why_and_does_not_leave_the_service_down(cluster, tmp_path):
    n1, n2, n3 = bootstrapped(cluster(3, voters="agent")).nodes
    config = tmp_path / "unfit.toml"
    config.write_text('[roles.web]\nonly_if = "echo disk full; false"\n')
    line = ("--service", "--lease", "5", "--", "sh", "-c")

    def standbys():
        return [(it["standbys"], it["unfit"]) for it in ask(n3, "status").data["work"]["services"]]

    with running(n1, "web", *line, f"echo $$ >{tmp_path}/n1; exec sleep 100"):
        pid_in(tmp_path / "n1")
        with (
            running(n2, "web", "--config", str(config), *line, "exec sleep 100"),
            running(n3, "web", *line, f"echo $$ >{tmp_path}/n3; exec sleep 100"),
        ):
            why = "only_if exited with status 1: disk full"
            wait_for(lambda: standbys() == [(["n3"], {"n2": why})], 30, "n2 to say why it is unfit")
            refused = n1.polity("transfer", "web", "--to", "n2")
            assert (refused.returncode, why in refused.stderr) == (2, True), refused
            assert ask(n1, "transfer", "web", "--to", "n2", "--force").code == OK
            wait_for((tmp_path / "n3").exists, 40, "n3 to get the service")
            assert f"not fit: {why}" in n1.polity("log", "web").stdout
