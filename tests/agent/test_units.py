"""What an agent tells other nodes about its machine's units."""

import pytest

from polity_cli.agent.units import UNIT_TOPICS
from polity_cli.core.wire.managed_services import ACTIVE_UNITS
from tests.setup.paper_node import paper_node

RUNS = {"ActiveState": "active"}


@pytest.mark.parametrize(
    ("units", "expected"),
    [
        (["idle.service", "web.service", "srv.mount"], ["web.service", "srv.mount"]),
        (["standby.service"], []),
        (["*.service", 7, "web.service"], ["web.service"]),
        ("web.service", []),
    ],
)
def test_only_named_units_that_run_without_a_role_are_reported(tmp_path, units, expected):
    with paper_node(tmp_path) as node:
        node.properties = {"web.service": RUNS, "*.service": RUNS, "srv.mount": {"ActiveState": "activating"}}
        node.properties["standby.service"] = RUNS | {"ExecStart": "argv[]=polity run web --service -- web"}
        assert UNIT_TOPICS[ACTIVE_UNITS].answer({"units": units}) == {"active": expected}
