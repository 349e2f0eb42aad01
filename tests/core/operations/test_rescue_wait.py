"""Whether a process without a ledger may start in a rescued cluster, if its agent sends no voter list."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.operations import rescue_wait
from polity_cli.core.voter.schema import UnreadableLedger
from polity_cli.core.wire.report import NodeReport
from polity_cli.errors import NoQuorum


@pytest.mark.parametrize(
    ("has_agent", "fault", "report", "may_start"),
    [
        pytest.param(True, None, None, False, id="silent agent"),
        pytest.param(True, None, NodeReport(clock_at=1.0), False, id="busy voter"),
        pytest.param(False, None, None, True, id="no agent"),
        pytest.param(True, UnreadableLedger("damaged"), None, True, id="own damaged ledger"),
        pytest.param(True, None, NodeReport(clock_at=1.0, write_error="damaged"), True, id="reported damage"),
    ],
)
def test_silence_does_not_mean_that_the_node_has_joined(monkeypatch, has_agent, fault, report, may_start):
    monkeypatch.setattr(rescue_wait, "floor_of", lambda polity: 1000)
    session = Mock(node="n1", ledger=None, has_agent=has_agent, ledger_reader=LedgerReader(None, fault))
    session.connections.send_to_agents.return_value = []
    session.ask_agents.return_value = [("n1", report.data())] if report else []
    with nullcontext() if may_start else pytest.raises(NoQuorum):
        rescue_wait.check_has_joined(session)
