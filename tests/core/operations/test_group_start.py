"""An election that has waited for the trim.

`tests/proofs/simulation/group_start.py` covers the whole start.
"""

import pytest

from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.operations import group_start
from polity_cli.system.clock import Deadline


@pytest.mark.parametrize("is_stale", [False, True])
def test_a_command_without_a_ledger_keeps_its_agents_list_unless_that_may_be_stale(
    simulated, monkeypatch, is_stale
):
    cluster = simulated(3, 10)
    label = "0123abcd" if is_stale else cluster.record.polity.hex()[:8]
    members = [node._replace(votes=True, auto=label) for node in cluster.members()]
    members[-1] = members[-1]._replace(auto="new", expects=6)
    session = cluster.session("n4")
    session.ledger_reader = LedgerReader(None)
    monkeypatch.setattr(session.voters.network, "members", lambda: members)
    monkeypatch.setattr(group_start, "_local_list", lambda *_: cluster.record)
    assert group_start.wait_for_group_start(session, Deadline(10), Deadline(15))
    assert session.records.current == (None if is_stale else cluster.record)
