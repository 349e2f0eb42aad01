"""A role is retired only when its service cannot be running on any node. n4 does not vote."""

import pytest

from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.retirement import retire_if_last
from polity_cli.core.wire.report import NodeReport, Origin, Phase, WorkReport
from polity_cli.system.clock import Deadline
from polity_cli.system.disks import HUNG_S

EMPTY = NodeReport(clock_at=1.0)


def having(origin, phase=""):
    return EMPTY._replace(work=(WorkReport("web", origin=origin, phase=phase),))


@pytest.mark.parametrize(
    ("of_n4", "held", "is_retired"),
    [
        (EMPTY, "other", True),
        (having(Origin.RUN, Phase.ENDED), "other", True),
        (having(Origin.TIE, Phase.ENDED), "other", False),
        (having(Origin.TIMER), "other", False),
        (having(Origin.RUN), "other", False),
        (None, "other", False),
        (EMPTY._replace(pending_s=HUNG_S), "other", False),
        (EMPTY, "web#2", False),
        (EMPTY, lock_of("web"), False),
    ],
)
def test_a_role_is_retired_only_if_no_node_can_be_running_its_service(
    simulated, monkeypatch, of_n4, held, is_retired
):
    session = simulated(3, 4).session("n1")
    session.elect("web")
    session.recall("web")
    with session.changing_work_locks():
        session.elect(held)
    reports = {"n1": EMPTY, "n2": EMPTY, "n3": EMPTY, "n4": of_n4}
    monkeypatch.setattr(
        session, "ask_agents", lambda nodes, *_: [(it, reports[it].data()) for it in nodes if reports[it]]
    )
    assert retire_if_last(session, "web", 2, Deadline(60)).is_retired is is_retired
    assert session.tenure_of("web").is_forgotten is is_retired
