"""A drained node gets no new role, even if its own ledger has missed the drain."""

import pytest

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES
from polity_cli.core.operations.drains import (
    DrainWatch,
    check_undrained,
    is_drained,
    list_drained,
    seemingly_drained,
)
from polity_cli.core.transport.port import LEAVING
from polity_cli.errors import Drained, NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import elect, recall
from tests.proofs.simulator.groups import scripted_group as scripted_group


@pytest.fixture
def group(scripted_group):
    return scripted_group(3)


@pytest.fixture
def may_run(group):
    """Returns whether one waiting process on n1 may request its role."""
    watch, session = DrainWatch(), group.session("n1")

    def check(**options):
        try:
            watch.check(session, "job", Deadline(15), **options)
        except Drained:
            return False
        return True

    return check


def drain(group, node="n1"):
    elect(group, group.record, node, role=mark_of(node))


def undrain(group):
    recall(group, group.record, role=mark_of("n1"))


def test_all_versions_must_agree_on_which_marks_are_hashed():
    longest = "n" * (MAX_ROLE_BYTES - len(mark_of("")))
    assert mark_of(longest).endswith(longest)
    assert len(mark_of(longest + "n")) <= MAX_ROLE_BYTES
    assert mark_of("nœud").isascii()


def test_an_idle_standby_sends_no_queries(group, may_run):
    assert may_run()
    assert not group.sent


def test_a_change_in_the_local_ledger_takes_effect_at_once(group, may_run):
    assert may_run(must_ask=True)
    drain(group)
    assert not may_run()
    undrain(group)
    assert may_run()


def test_the_quorum_overrules_a_ledger_that_has_missed_the_drain_and_its_end(group, may_run):
    group.down.add("n1")
    drain(group)
    assert not may_run(must_ask=True)
    undrain(group)
    assert not may_run(), "the answer is cached"
    group.sleep(31)
    assert may_run()


def test_a_leaving_node_is_refused_from_its_next_request_until_it_stays(group, may_run):
    for _ in range(2):
        group.tags["n1"] = {"auto": LEAVING}
        assert may_run(), "an idle standby does not list Serf's members"
        assert not may_run(must_ask=True)
        assert not may_run()
        group.tags = {"n2": {"auto": LEAVING}}
        assert may_run()


def test_a_drained_node_may_keep_a_role_but_gets_no_other(group):
    session = group.session("n1")
    session.elect("kept")
    drain(group)
    check_undrained(session, "kept", "n1", Deadline(15))
    with pytest.raises(Drained):
        check_undrained(session, "other", "n1", Deadline(15))


def test_a_drain_that_has_ended_is_not_listed(group):
    drain(group)
    drain(group, "n2")
    undrain(group)
    session = group.session("n1")
    assert seemingly_drained(session, group.voters()) == list_drained(session, Deadline(15)).keys() == {"n2"}


@pytest.mark.parametrize(
    "check", [is_drained, lambda session, *rest, **options: check_undrained(session, "job", *rest, **options)]
)
def test_without_a_quorum_a_drain_is_unknown_and_the_check_waits_only_if_it_should_retry(group, check):
    group.kill("n2", "n3")
    group.at(30, group.heal)
    with pytest.raises(NoQuorum):
        check(group.session("n1"), "n1", Deadline(60))
    assert not check(group.session("n1"), "n1", Deadline(60), retry=True)


def test_a_drain_is_listed_although_only_one_of_the_answering_voters_knows_it(group):
    with group.without("n1"):
        drain(group, "n2")
    group.kill("n3")
    assert list_drained(group.session("n1"), Deadline(15)).keys() == {"n2"}


def test_a_standby_that_cannot_read_its_ledger_asks_a_quorum(group, may_run, monkeypatch):
    with group.without("n1"):
        drain(group)
    assert may_run()
    monkeypatch.setattr("polity_cli.core.operations.own_voter.is_unreadable", lambda _: True)
    assert not may_run()


def test_no_drain_is_shown_if_a_register_does_not_fit_into_a_list(group, monkeypatch):
    monkeypatch.setattr("polity_cli.core.client.queries.list_holders", lambda *_, **__: None)
    assert list_drained(group.session("n1"), Deadline(15)) == {}
