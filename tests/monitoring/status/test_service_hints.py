"""The hints for a service fit its failure and the nodes that still have it."""

import pytest

from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.wire.report import Origin
from tests.monitoring.status.evidence import MANAGED_SERVICE, UP, judged, node
from tests.monitoring.status.facts import crashes, held, service, vacated

GROUP = MANAGED_SERVICE._replace(members=("lvm.service", "data.mount", "web.service"))
RESUMED = service(held("db1"), held(PAUSED, 100), vacated("resumed", 50), waiting=[])


@pytest.mark.parametrize(
    ("failure", "may_be_data"),
    [
        ("web.service has ended: exit-code, status 1", True),
        ("web.service did not start: ExecStart=pg_ctl ended with 1", True),
        ("the check ended with 1", True),
        ("the check ended with 127: crul: not found", False),
        ("web.service has ended: exit-code, status 203", False),
        ("web.service has ended: oom-kill, status 9", False),
        ("lvm.service has ended: exit-code, status 5", False),
        ("data.mount did not start", False),
        ("eth0 has no link", False),
    ],
)
def test_the_repair_hint_needs_a_failure_that_data_can_cause(failure, may_be_data):
    work = judged([service(*crashes(3, reason=f"unhealthy: {failure}"))], node(GROUP))
    (problem,) = work.problems
    assert ("`polity pause --force web && polity pin --no-start web`" in problem.hint) == may_be_data


def test_a_resumed_service_is_started_on_a_node_that_has_it():
    (problem,) = judged([RESUMED], node(), node(MANAGED_SERVICE._replace(phase="ended"))).problems
    assert "`polity service add` command again on db2" in problem.hint
    assert PAUSED not in problem.text + problem.hint


@pytest.mark.parametrize("silent", [[], ["db3"]])
def test_a_service_counts_as_removed_only_if_all_nodes_have_reported(silent):
    (problem,) = judged([RESUMED], node(), node(), silent=silent).problems
    assert ("no node reports this service" in problem.hint) == (not silent)


@pytest.mark.parametrize(("origin", "command"), [(Origin.TIE, "service remove"), (Origin.RUN, "forget")])
def test_the_command_that_removes_a_service_has_its_name(origin, command):
    (problem,) = judged(
        [RESUMED], node(), node(MANAGED_SERVICE._replace(origin=origin, phase="ended"))
    ).problems
    assert f"`polity {command} web`" in problem.hint


@pytest.mark.parametrize(("successor", "state"), [("db2", "starting"), (PAUSED, "paused")])
def test_a_stop_is_shown_and_keeps_the_state_that_scripts_know(successor, state):
    facts = service(held("db1"), held(successor, 2), left_on="db1")
    work = judged([facts], node(UP._replace(phase="stopping")), node(MANAGED_SERVICE))
    assert "web is stopping" in work.headline
    assert "starting" not in work.headline
    assert work.services[0].data()["state"] == state
    assert judged([facts], None, node(MANAGED_SERVICE)).services[0].stopping_on is None
