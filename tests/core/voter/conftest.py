"""The fixtures that the tests of this folder share."""

import pytest

from tests.core.voter.hooks import node as node
from tests.core.voter.hooks import restored_logger as restored_logger
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.support.ledgers import open_ledger


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "state" / "polity@node-1.ledger")


@pytest.fixture(params=["on disk", "in memory"])
def ledger(request, path):
    made = open_ledger(path) if request.param == "on disk" else MemoryLedger(b"voter--1")
    yield made
    made.close()
