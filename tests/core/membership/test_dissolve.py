"""A node cannot leave its cluster while a command of `polity run` may still be running."""

from pathlib import Path

import pytest

from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.messages import Renew
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.election.leases import lease_name
from polity_cli.core.membership.dissolve import Inventory, leave
from polity_cli.errors import Unfit
from tests.proofs.simulator.source import replace_source
from tests.support.ledgers import NODE, open_ledger

POLITY = b"polity-1"


def test_a_node_leaves_only_when_the_leases_of_all_runs_have_expired(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    uptime_s = 1000.0
    replace_source(monkeypatch, boottime_s=lambda: uptime_s)
    ledger = open_ledger(tmp_path / "x.ledger")
    with ledger.transaction(VOTER_LIST) as turn:
        turn.enter(VoterIdentity(turn.me.voter, POLITY, 1, b""))
    ledger.give_lease(Renew(b"", POLITY, 1, "job", "n2", 1, 41))
    ledger.give_lease(Renew(b"", POLITY, 1, lease_name("poller"), "n2", 1, 3600))
    inventory = Inventory(POLITY, 1, (), (NODE,), ())
    with pytest.raises(Unfit, match="may still be running on some node; its lease expires in 41 s at most"):
        leave(ledger, NODE, inventory)
    assert (ledger.me().polity, len(list(tmp_path.glob("*dissolved*")))) == (POLITY, 0), "nothing was done"
    uptime_s += 41.0
    assert Path(leave(ledger, NODE, inventory).ledger).exists()
    assert ledger.me().polity != POLITY
    ledger.close()
