"""Five simulated voters before a rescue. The ledger of n1 is a file."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.voter.ledger import Ledger, ledger_path
from tests.proofs.simulator.calls import run
from tests.proofs.simulator.cluster import Cluster

ROLES = ("confirmed by all", "recalled", "voted for", "only asked for")


class Five(Cluster):
    """Five voters, of which n1 has its ledger in the state directory `state`. `old` is their record."""

    def __init__(self, state):
        super().__init__(5)
        self.state = state
        self.path = ledger_path(str(state), "polity", "n1")
        self.add("n1", Ledger.open(self.path, "n1"))
        self.old = self.enter(self.record_of())

    def do(self, purpose, role, node="n1", voter_list=None):
        return run(self, voter_list or self.old, purpose, node, role)

    def history(self) -> None:
        """Give the roles a history, of which n1 misses the last election of ROLES[1]."""
        assert self.do(Purpose.ELECT, ROLES[0], "n3").verdict is Verdict.WON
        assert self.do(Purpose.ELECT, ROLES[1], "n2").verdict is Verdict.WON
        assert self.do(Purpose.RECALL, ROLES[1]).verdict is Verdict.RECALLED
        with self.ledger("n1").transaction(ROLES[2]) as turn:
            turn.save(Register(Ballot(9, b"proposer"), ZERO.fast, Tenure(1, "n4", b"claim--1")))
        with self.ledger("n1").transaction(ROLES[3]) as turn:
            turn.save(Register(Ballot(9, b"proposer")))
        self.kill("n1")
        assert self.do(Purpose.ELECT, ROLES[1], "n5").verdict is Verdict.WON
        self.heal()


@pytest.fixture
def five(tmp_path: Path) -> Iterator[Five]:
    cluster = Five(tmp_path)
    cluster.history()
    yield cluster
    cluster.ledger("n1").close()


def rows(path: str) -> dict[str, list[tuple[Any, ...]]]:
    with closing(sqlite3.connect(path)) as db:
        return {
            table: db.execute(f"SELECT * FROM {table}").fetchall() for table in ("self", "register", "page")
        }
