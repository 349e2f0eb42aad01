"""The headline of the status, and the notifications, name the nodes that are down."""

import pytest

from polity_cli.core.config.notify import NotifySettings
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.notify.journal import Incident
from polity_cli.monitoring.notify.message import compose_versions
from polity_cli.monitoring.status.evaluation import evaluate
from polity_cli.monitoring.status.node_problems import VoterHealth
from polity_cli.monitoring.status.work import Level, Problem, Service, Work
from polity_cli.monitoring.view.view import View
from tests.monitoring.status.facts import NOW


@pytest.mark.parametrize(
    ("members", "silent_voters", "reporting", "ending"),
    [
        pytest.param({"n1": "failed"}, (), (), "; node n1 is down", id="failed non-voter"),
        pytest.param({"n1": "left"}, ("n1",), (), "; node n1 is down", id="voter shut down"),
        pytest.param({"n2": "failed"}, ("n1",), (), "; nodes n1, n2 are down", id="forgotten voter"),
        pytest.param({"n1": "left"}, (), (), "", id="retired node"),
        pytest.param({"n1": "alive"}, ("n1",), (), "", id="only polity agent stopped"),
        pytest.param({"n1": "failed"}, (), ("n1",), "", id="only the Serf agent stopped"),
    ],
)
def test_the_headline_lists_the_nodes_that_are_down(members, silent_voters, reporting, ending):
    view = View(members=members, reports=dict.fromkeys(reporting, NodeReport(clock_at=NOW)))
    work = evaluate([], view, NOW, VoterHealth(7, 1, "", silent=silent_voters))
    assert work.data()["headline"] == "No service or job is known" + ending
    assert work.level is None


@pytest.mark.parametrize(
    ("level", "opening"),
    [
        (Level.WARNING, "All work is being done: 1 service; 1 warning"),
        (Level.ERROR, "Work is not being done: web"),
    ],
)
def test_the_headline_keeps_its_opening_words(level, opening):
    web = Service("web", "running", ["n0"], 1, None, [], {}, [])
    work = Work([Problem(level, "down", "web", "", "")], [web], down_nodes=["n1", "n2", "n3", "n4", "n5"])
    assert work.headline == f"{opening}; nodes n1, n2, n3 and 2 more are down"


def test_a_notification_names_the_node_on_one_line():
    batch = [Incident("id", "subject", "warning", "no_standby", text="web has no standby")]
    message, *_ = compose_versions(batch, batch, NotifySettings(), "n1", ["DB\n2"])
    assert message.subject == r"[polity] WARN web has no standby; node DB\n2 is down"
    assert message.text.endswith(r"Sent by n1. Open problems: 1. Node DB\n2 is down.")
