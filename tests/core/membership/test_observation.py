"""The voter list changes only on facts that were checked with the affected nodes or with a quorum."""

from pathlib import Path

import pytest

from polity_cli.core.client.first_list import AUTOMATIC_SUFFIX
from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.core.membership import observation, policy
from polity_cli.core.membership.voter_health import NO_FINDINGS, ObservedHealth
from polity_cli.core.membership.voters import answering_voters
from polity_cli.core.transport.departures import DEPARTURES
from polity_cli.core.transport.port import LEAVING
from polity_cli.core.transport.sightings import CONTACTS
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.voter.departures import NO, YES
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from polity_cli.core.wire.report import REPORT, NodeReport
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import alter, elect
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.faults import Slow
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import MAJORITY, voter_id

SETTINGS = ReconcileSettings(max_voters=3)
SWAP = (Enrolled(voter_id(4), "n4"),), {"n3"}
N3_IS_UNABLE = ObservedHealth({"n3": policy.UNABLE_GRACE_S})


@pytest.fixture
def group(scripted_group):
    """n1 to n3 vote, and n4 is a spare."""
    return with_agents(scripted_group(3, 4))


def with_agents(group):
    for node in group.voters():
        group.tags[node] = {"auto": cluster_label(group.record)}
        report(group, node)
    return group


def report(group, node, **fields):
    healthy = NodeReport(clock_at=1.0)
    group.answers[node, REPORT] = healthy.data() | fields


def observe(group, health=NO_FINDINGS):
    return observation.observe(group.session("n1"), group.record, group.folder, group.now_s, health)


def change(group, health=NO_FINDINGS, *, after_s=30, settings=SETTINGS):
    """Returns the voters that n1 adds and the nodes that it removes, after watching for this long."""
    observe(group, health)
    group.sleep(after_s)
    facts, session = observe(group, health), group.session("n1")
    voter_list = answering_voters(session, deadline=Deadline(15))
    due = observation.verified_change(session, facts, voter_list, settings, Deadline(15))
    return due and (due.add, due.remove)


def drain(group, node, *, missed_by=("n1",), reason=""):
    with group.without(*missed_by):
        elect(group, group.record, node, role=mark_of(node), reason=reason)


def make_stale(group, node):
    other = group.bootstrap_another(node)
    group.answers[node, AFFILIATION] = Affiliation(other.polity, 1, True, False, False, False).data()


def test_a_dead_voter_is_swapped_for_the_spares_real_voter_id(group):
    assert change(group) is None
    group.kill("n3")
    assert change(group) == SWAP


@pytest.mark.parametrize(
    "fault",
    [
        lambda group: group.down.add("n4"),
        lambda group: make_stale(group, "n4"),
        lambda group: drain(group, "n4"),
        lambda group: report(group, "n4", write_error="disk full"),
        lambda group: report(group, "n4", shutdown="units"),
        lambda group: report(group, "n4", is_leaving=True),
        lambda group: group.tags.update(n4={"auto": "", "votes": False}),
    ],
    ids=["silent", "other cluster", "drained", "full disk", "shutting down", "leaving", "no tag"],
)
def test_a_spare_that_could_not_keep_a_vote_gets_none(group, fault):
    fault(group)
    group.kill("n3")
    assert change(group) is None


@pytest.mark.parametrize(("doubtful", "chosen"), [("n4", "n5"), ("n5", "n4")])
@pytest.mark.parametrize("doubt", ["no report", "probation here", "probation elsewhere", "drained"])
def test_the_more_reliable_spare_is_chosen(scripted_group, doubtful, chosen, doubt):
    group, health = with_agents(scripted_group(3, 5)), NO_FINDINGS
    if doubt == "no report":
        del group.answers[doubtful, REPORT]
    elif doubt == "probation here":
        health = ObservedHealth(probation={doubtful: 0.0})
    elif doubt == "probation elsewhere":
        report(group, "n2", on_probation=[doubtful])
    else:
        drain(group, doubtful)
    group.kill("n3")
    added, removed = change(group, health)
    assert ([entry.node for entry in added], removed) == ([chosen], {"n3"})


def test_a_live_voter_is_swapped_only_after_the_grace_period_and_if_it_is_still_silent(group):
    assert observe(group, N3_IS_UNABLE).responding.keys() == {"n1", "n2", "n4"}
    assert change(group, N3_IS_UNABLE) is None
    group.down.add("n3")
    assert change(group, ObservedHealth({"n3": policy.UNABLE_GRACE_S - 1})) is None
    assert change(group, N3_IS_UNABLE) == SWAP


def test_a_voter_that_another_voter_can_reach_is_not_swapped(group):
    group.down.add("n3")
    group.answers["n2", CONTACTS] = {"heard": ["n3"]}
    assert change(group, N3_IS_UNABLE) is None


def test_an_unable_voter_is_replaced_even_while_it_is_on_probation(group):
    group.down.add("n3")
    report(group, "n2", on_probation=["n3"])
    assert change(group, N3_IS_UNABLE) == SWAP


@pytest.mark.parametrize("missed_by", [(), ("n1",)])
@pytest.mark.parametrize(("reason", "expected"), [(policy.ROLLING_REBOOT, None), ("repair", SWAP)])
def test_only_a_rolling_reboot_keeps_a_vote_that_the_quorum_needs(group, missed_by, reason, expected):
    drain(group, "n3", missed_by=missed_by, reason=reason)
    group.kill("n3")
    assert change(group) == expected


@pytest.mark.parametrize(("reason", "expected"), [(policy.ROLLING_REBOOT, None), ("", {"n3"})])
def test_a_rolling_reboot_counts_although_voters_that_were_added_later_answer_first(
    scripted_group, reason, expected
):
    group = with_agents(scripted_group(3, 6))
    drain(group, "n3", reason=reason)
    alter(group, group.record, voter_set(1, 2, 3, 4, 5))
    group.record = group.session("n1").voter_list()
    group.kill("n3")
    group.faults = [Slow("n2", 0.5)]
    due = change(group, after_s=policy.DRAINED_GRACE_S + 1)
    assert (due and due[1]) == expected


def test_drains_in_the_local_ledger_are_known_without_a_query(group):
    for node in ("n3", "n4"):
        drain(group, node, missed_by=(), reason=policy.ROLLING_REBOOT)
    group.sent.clear()
    facts = observe(group)
    assert (facts.drained, facts.rebooting, group.sent) == ({"n3", "n4"}, {"n3"}, [])


def test_a_voter_may_not_leave_if_the_quorum_would_depend_on_drained_nodes(scripted_group):
    group = with_agents(scripted_group(5))
    group.tags["n5"] = {"auto": LEAVING}
    assert change(group) == ((), {"n5"})
    drain(group, "n3")
    drain(group, "n4")
    assert change(group) is None


def test_a_spare_in_another_zone_gets_a_vote_once_it_has_been_back_for_a_while(group):
    for node, zone in zip(group.voters(), "aabc", strict=True):
        group.tags[node]["zone"] = zone
    group.kill("n4")
    observe(group)
    group.revive("n4")
    assert change(group, after_s=1) is None
    assert change(group, after_s=policy.STEADY_AFTER_S) is not None


@pytest.mark.parametrize(
    ("suffix", "epoch", "is_trimmed"),
    [(AUTOMATIC_SUFFIX, 1, True), (AUTOMATIC_SUFFIX, 3, False), (b"---", 1, False)],
)
def test_only_an_automatic_first_list_is_trimmed(scripted_group, suffix, epoch, is_trimmed):
    group = scripted_group(0, 5)
    group.record = group.enter(group.record_of((), b"first" + suffix, MAJORITY)._replace(epoch=epoch))
    with_agents(group)
    assert bool(change(group)) is is_trimmed


def test_a_voter_that_serf_does_not_know_is_replaceable_if_another_voter_remembers_that(group):
    group.down.add("n3")
    group.status["n3"] = None
    observation.ask_about_unknown_voters(group.session("n1"), group.folder)
    assert change(group) is None
    report(group, "n2", replaceable_voters=["n3"])
    observation.ask_about_unknown_voters(group.session("n1"), group.folder)
    assert change(group) == SWAP


@pytest.mark.parametrize(("answer", "expected"), [(YES, ((), {"n4"})), (NO, None)])
def test_a_permanent_voter_that_serf_has_forgotten_is_removed_only_if_a_quorum_saw_it_leave(
    scripted_group, answer, expected
):
    group = scripted_group(4)
    group.tags = {node: {"auto": ""} for node in group.voters()}
    group.answers = {(node, DEPARTURES): {"payload": answer} for node in group.voters()}
    group.down.add("n4")
    group.status["n4"] = "left"
    settings = ReconcileSettings(leave_grace_s=10)
    assert change(group, settings=settings) == ((), {"n4"})
    group.status["n4"] = None
    assert change(group, settings=settings) == expected


@pytest.mark.parametrize("is_permanent", [True, False])
def test_a_voter_that_serf_shows_as_failed_stays_while_it_answers(scripted_group, is_permanent):
    group = with_agents(scripted_group(4))
    if is_permanent:
        group.tags = {node: {"auto": ""} for node in group.voters()}
    settings = ReconcileSettings(strike_failed_after_s=10, explicit={"strike_failed_after_s"})
    observe(group)
    group.status["n4"] = "failed"
    group.faults = [Slow("n4", 0.2)]  # the roll call is over by then
    assert change(group, settings=settings) is None
    group.add("n4", MemoryLedger(b"new-disk"))
    group.status["n4"] = "failed"
    assert change(group, settings=settings) == ((), {"n4"})
    group.kill("n4")
    assert change(group, settings=settings) == ((), {"n4"})


def test_a_node_notices_that_its_own_ledger_was_replaced(group):
    group.add("n1", MemoryLedger(b"new-disk"))
    assert observe(group).responding["n1"] == b"new-disk"
    Path(group.ledger("n1").path).unlink()
    assert observe(group).responding["n1"] == voter_id(1)


def test_a_trim_does_not_skip_the_check_of_a_permanent_voters_departure(scripted_group):
    group = scripted_group(0, 10)
    group.record = group.enter(group.record_of((), b"first" + AUTOMATIC_SUFFIX, MAJORITY))
    with_agents(group).tags["n9"] = {"auto": ""}
    group.answers |= {(node, DEPARTURES): {"payload": NO} for node in group.voters()}
    group.down.add("n9")
    group.status["n9"] = "left"
    observe(group)
    group.status["n9"] = None
    _, removed = change(group, settings=ReconcileSettings(leave_grace_s=10))
    assert "n9" not in removed


@pytest.mark.parametrize(("status", "is_in_doubt"), [(MemberStatus.LEFT, True), (MemberStatus.FAILED, False)])
def test_only_a_departure_needs_confirmation_after_serf_has_forgotten_the_node(group, status, is_in_doubt):
    group.answers |= {(node, DEPARTURES): {"payload": NO} for node in group.voters()}
    group.status["n3"] = None
    absence = policy.Absence(status, 600.0)
    assert observation._is_departure_in_doubt(group.session("n1"), "n3", absence) is is_in_doubt
