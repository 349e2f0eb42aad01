"""The progress messages that a supervisor passes on to `polity service add`."""

from contextlib import closing
from logging import INFO
from unittest.mock import Mock

from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import CommandSpec, RunSpec
from polity_cli.services.units.supervisor.supervisor_run import ServiceRun
from polity_cli.system.stop import Stop


def test_a_node_that_wins_a_seat_immediately_reports_no_wait(simulated, caplog):
    caplog.set_level(INFO, "polity")
    spec = RunSpec("web", CommandSpec(("true",)), seats=2, wait=True)
    client = simulated(3).client("n1")
    node = Mock(client=client, load_settings=None)
    node.spec = spec
    run = ServiceRun(node, Reporter(client, spec), Mock())
    with closing(run.acquire(Stop()).lock):
        assert "may lose its quorum" in caplog.text
        assert run.news == ""
