"""How a node finds and follows the voter set, and nodes whose ledger cannot be used."""

import errno
import gc
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.connections import HolderTerms
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.operations.drains import seems_drained
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.schema import ledger_error
from polity_cli.errors import FoundingRefused, LedgerError, NoQuorum, NotFounded, TwoPolities
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.faults import Slow
from tests.proofs.simulator.voter_lists import MAJORITY
from tests.support.disks import SMALL, mounted

SERF: Any = SimpleNamespace(members=tuple, closed=True, stats=lambda: {"agent": {"name": "n1"}})


def own_session(folder):
    return Client(Settings("mock.invalid:1", None, str(folder), "polity", None), serf=SERF).session()


def test_a_new_node_joins_the_cluster_that_it_has_queried(simulated):
    """Otherwise new nodes could found a second polity once Serf has forgotten the voters of the first."""
    cluster = simulated(3, 4)
    cluster.session("n4").who("job")
    assert cluster.ledger("n4").me().polity == cluster.record.polity


def test_a_session_bound_to_a_cluster_does_not_change_the_local_voter(simulated):
    """The node may have left that polity on purpose."""
    cluster = simulated(3, 4)
    newer = cluster.enter(cluster.record._replace(epoch=3), "n1", "n2", "n3")
    session = cluster.session("n4", holding=HolderTerms("n4", cluster.record, serf_limit_s=1))
    session.who("job")
    assert (session.voter_list(), cluster.ledger("n4").me().epoch) == (newer, 0)


def test_a_new_node_joins_neither_of_two_clusters(simulated):
    cluster = simulated(3, 5)
    cluster.bootstrap_another("n4")
    with pytest.raises(TwoPolities):
        cluster.session("n5").voter_list()


def test_a_node_without_a_voter_list_draws_no_conclusion_from_unresponsive_voters(simulated):
    """Its voter answers the same after the loss of its ledger."""
    cluster = simulated(0, 3)
    with pytest.raises(NotFounded, match="no polity cluster has been bootstrapped"):
        cluster.session("n1").who("job")
    cluster.kill("n3")
    with pytest.raises(NotFounded, match="no cluster state was found on n1, n2, and n3 did not answer"):
        cluster.session("n1").who("job")
    cluster.kill("n2")
    with pytest.raises(NoQuorum, match="no cluster state was found on n1, and n2, n3 did not answer"):
        cluster.session("n1").who("job")


def test_a_node_that_sees_only_itself_says_so(simulated):
    with pytest.raises(NotFounded, match="Serf shows no other voter"):
        simulated(0, 1).session("n1").who("job")


def test_a_cluster_of_two_voters_must_be_requested_explicitly(simulated):
    session = simulated(0, 2).session("n1")
    with pytest.raises(FoundingRefused, match="at least 3 voters, but Serf shows 2: n1, n2"):
        bootstrap_cluster(session, deadline=Deadline(15), rule=MAJORITY)
    record, is_new = bootstrap_cluster(session, deadline=Deadline(15), expect=2, rule=MAJORITY)
    assert (
        record.current.n,
        is_new,
        bootstrap_cluster(
            session,
            deadline=Deadline(15),
        ),
    ) == (2, True, (record, False))


@pytest.mark.parametrize("when", ["as it is opened", "as it is read"])
def test_a_damaged_ledger_leaks_no_descriptors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, when: str
) -> None:
    """A long-running process tries to open it every few seconds."""
    path = Path(ledger_path(str(tmp_path), "polity", "n1"))
    ledger = Ledger.open(str(path), "n1")
    ledger.close()

    def broken(self: Ledger) -> Any:
        raise LedgerError("damaged")

    if when == "as it is opened":
        path.write_bytes(b"no database" * 100)
    else:
        monkeypatch.setattr(Ledger, "known_serials", broken)
    gc.collect()  # close what earlier tests left open
    before = len(os.listdir("/proc/self/fd"))
    for _ in range(3):
        with pytest.raises(LedgerError), own_session(tmp_path) as session:
            session.ledger_reader.check_readable()
    assert len(os.listdir("/proc/self/fd")) == before


def test_a_node_with_a_full_disk_can_ask_the_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = ledger_path(str(tmp_path), "polity", "n1")
    Path(path).touch()

    def full(*_, **__) -> None:
        raise ledger_error(OSError(errno.ENOSPC, "no space"), path)

    monkeypatch.setattr(Ledger, "open_existing", full)
    with own_session(tmp_path) as node:
        assert node.ledger is None
        assert seems_drained(node)


@pytest.mark.parametrize(("options", "is_fault"), [("remount,ro", True), ("remount,bind,ro", False)])
def test_a_read_only_disk_is_a_fault_but_a_read_only_view_is_not(tmp_path, options, is_fault):
    with mounted(tmp_path, *SMALL) as folder:
        Ledger.open(ledger_path(folder, "polity", "n1"), "n1").close()
        subprocess.run(["mount", "-o", options, folder], check=True)
        with own_session(folder) as session:
            assert seems_drained(session) == is_fault


def test_a_hung_disk_does_not_rule_out_a_drain(simulated, monkeypatch):
    client = simulated(3).client("n1")
    monkeypatch.setattr(client.dialer, "is_disk_hung", lambda *_: True)
    client.avoid_hung_disk(1)
    with client.session() as session:
        assert seems_drained(session)


def test_slow_voters_of_a_new_cluster_are_waited_for(simulated):
    cluster = simulated(0, 3)
    cluster.faults = [Slow("n2", 2.0), Slow("n3", 2.0)]
    with pytest.raises(NotFounded):
        cluster.session("n1").who("job")
