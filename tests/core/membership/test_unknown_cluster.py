"""A node with an unreadable ledger must not pass for one that belongs to no cluster."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import load
from polity_cli.core.membership.group_rescue.follower import RescueFollower
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.operations import leave_tags
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.core.voter.schema import UnreadableLedger
from tests.proofs.simulator.sessions import GivenLedger


def damaged_session(cluster, monkeypatch):
    ledger = GivenLedger(Mock(side_effect=UnreadableLedger("the ledger is damaged")))
    monkeypatch.setattr(Client.dialer, "ledger", lambda *_: ledger)
    return cluster.session("n1")


def test_the_agent_keeps_its_tags(tmp_path):
    path = Path(ledger_path(str(tmp_path), "polity", "n1"))
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"damage" * 1000)
    voter_tags = VoterTags(load(state_dir=str(tmp_path)), "n1", may_vote=True, expect=3)
    assert voter_tags.changes({"polity": "voter", "polity-auto": "0123abcd"}) == {}
    assert "polity-expect" not in voter_tags.changes({})


def test_a_cancelled_leave_restores_the_label(simulated, monkeypatch):
    cluster = simulated(3)
    label = cluster_label(cluster.session("n2").voter_list())
    tags = {}
    monkeypatch.setattr(leave_tags, "_change", lambda _, changes: tags.update(changes))
    leave_tags.cancel(damaged_session(cluster, monkeypatch))
    assert tags["polity-auto"] == label


def test_the_check_for_a_rescue_fails_so_that_it_is_repeated(simulated, monkeypatch):
    cluster = simulated(3)
    follower = RescueFollower(cluster.client("n1"), "n1", Mock())
    with pytest.raises(UnreadableLedger):
        follower.check(damaged_session(cluster, monkeypatch))
