"""Replacing the voter of a ledger."""

from pathlib import Path

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import NO_POLITY, Register
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.voter import handler
from polity_cli.core.voter.backup import replace_voter
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import LedgerError
from polity_cli.system import files
from tests.support.ledgers import Child, open_ledger, promise, refused

RECORD = voter_list_codec.encode_record(
    VoterList(b"polity-1", 1, (VoterSet((Enrolled(b"voter--1", "n1"),), QuorumRule(500_000, 1)),))
)


def bootstrapped(path):
    ledger = open_ledger(path)
    handler.handle(ledger, m.Offer(b"founding", voter_list_codec.digest(RECORD), 0, 1, RECORD, True))
    promise(ledger, "leader", 7)
    ledger.remember({("n1", b"voter--1"): 5})
    return ledger


def test_replace_voter_keeps_a_copy_and_starts_a_new_voter(path):
    ledger = bootstrapped(path)
    before = (ledger.me(), ledger.register("leader"), ledger.roles(), ledger.record(ledger.me().digest))
    replace_voter(ledger, f"{path}.backup", cluster_id=b"polity-1")
    # This connection was open all the time.
    me = ledger.me()
    assert (me.polity, me.epoch, me.digest) == (NO_POLITY, 0, b"")
    assert me.voter != before[0].voter
    assert (ledger.roles(), ledger.register("leader")) == ([], Register())
    assert ledger.record(before[0].digest) is None
    assert ledger.known_serials() == {("n1", b"voter--1"): 5}
    ledger.close()
    backup = open_ledger(f"{path}.backup")
    assert (
        backup.me(),
        backup.register("leader"),
        backup.roles(),
        backup.record(backup.me().digest),
    ) == before
    assert backup.check() == []
    backup.close()


def test_a_process_that_has_the_ledger_open_answers_as_the_new_voter(path):
    """For example a hook that Serf started a moment before."""
    bootstrapped(path).close()

    def vote(pipe):
        ledger = open_ledger(path)
        old = ledger.me().voter
        pipe.send(old)
        pipe.recv()
        reply = handler.handle(
            ledger, m.Prepare(b"attempt1", b"polity-1", 1, "leader", Ballot(9, b"attempt1"))
        )
        pipe.send(reply)

    with Child(vote) as child:
        old = child.receive()
        ledger = open_ledger(path)
        replace_voter(ledger, f"{path}.backup", cluster_id=b"polity-1")
        child.resume()
        reply = child.receive()
    assert isinstance(reply, m.Refusal)
    assert reply.reason == m.NOT_BOOTSTRAPPED
    assert reply.voter != old


def test_without_a_copy_the_voter_is_not_replaced(path):
    ledger = bootstrapped(path)
    before = ledger.me()
    Path(f"{path}.backup").write_text("another file")
    with pytest.raises(LedgerError):
        replace_voter(ledger, f"{path}.backup", cluster_id=b"polity-1")
    assert ledger.me() == before
    assert promise(ledger, "leader", 8).promised.round == 8, "the ledger is not locked"
    ledger.close()


def test_a_voter_that_has_changed_its_cluster_is_not_replaced(path):
    ledger = bootstrapped(path)
    before = ledger.me()
    with refused("has joined a different cluster"):
        replace_voter(ledger, f"{path}.backup", cluster_id=b"polity-2")
    assert ledger.me() == before
    assert not Path(f"{path}.backup").exists()
    ledger.close()


def test_the_copy_is_durable_before_the_voter_is_replaced(path, monkeypatch):
    ledger = bootstrapped(path)
    before = ledger.me()

    def fails(name):
        assert Path(name).exists()
        raise OSError(5, "the disk is gone")

    monkeypatch.setattr(files, "sync", fails)
    with refused("the disk is gone"):
        replace_voter(ledger, f"{path}.backup", cluster_id=b"polity-1")
    assert ledger.me() == before
    ledger.close()
