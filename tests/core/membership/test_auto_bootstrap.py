"""When a cluster is bootstrapped automatically, with which voters, and when an existing one prevents that."""

import pytest

from polity_cli.core.client.first_list import is_automatic
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ID_BYTES, Ballot
from polity_cli.core.consensus.bootstrap import BootstrapVerdict
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.membership.auto_bootstrap import (
    SecondClusterRefused,
    are_expected_agents_up,
    bootstrap_if_planned,
    bootstrap_or_join,
)
from polity_cli.core.membership.bootstrap import TAG_SPREAD_S, bootstrap_cluster
from polity_cli.core.operations.bootstrap import bootstrap_with
from polity_cli.core.operations.unfinished_bootstrap import predict_failure
from polity_cli.errors import BadInput, FoundingRefused, OutcomeUnknown
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.proofs.simulator.voter_lists import MAJORITY, entered_record

NON_VOTER = {"votes": False, "auto": "", "expects": 0}
PLANNED = {"auto": "", "expects": 3}
PERMANENT = {"auto": "", "expects": 0}
REPLACEABLE = {"expects": 0}


@pytest.fixture
def tagged(scripted_group):
    """Makes a group without a cluster, with one node for each set of tags."""

    def make(*tags):
        group = scripted_group(0, len(tags))
        group.tags = dict(zip(group.voters(), tags, strict=True))
        return group

    return make


def run(group, function=bootstrap_or_join, timeout_s=15, **options):
    return function(group.session("n1"), deadline=Deadline(timeout_s), **options)


def test_replaceable_voters_join_the_cluster_that_a_non_voter_knows(tagged):
    group = tagged(*[REPLACEABLE] * 3, NON_VOTER)
    old = group.bootstrap_another("n4")
    assert run(group) == (old, False)
    assert entered_record(group.ledger("n1")) == old


@pytest.mark.parametrize("obstacle", ["a permanent voter", "two clusters"])
def test_a_cluster_that_cannot_be_joined_still_prevents_a_second_one(tagged, obstacle):
    group = tagged(*[REPLACEABLE] * 3, NON_VOTER, NON_VOTER)
    group.bootstrap_another("n4")
    if obstacle == "two clusters":
        group.enter(group.record_of(["n5"], rule=MAJORITY), "n5")
    else:
        group.tags["n3"] = PERMANENT
    with pytest.raises(SecondClusterRefused):
        run(group)
    assert entered_record(group.ledger("n1")) is None


@pytest.mark.parametrize("member", ["n1", "n3"])
def test_a_cluster_that_a_voter_knows_is_not_reported_as_new(tagged, member):
    group = tagged(*[PLANNED] * 3)
    record = group.enter(group.record_of(), member)
    assert run(group) == (record, False)
    assert run(group, bootstrap_if_planned) is None


@pytest.mark.parametrize(
    ("tags", "function", "may_be_trimmed"),
    [
        ([{"expects": 3}, REPLACEABLE, PERMANENT], bootstrap_or_join, True),
        ([REPLACEABLE, REPLACEABLE, PLANNED], bootstrap_or_join, False),
        ([PERMANENT] * 3, bootstrap_or_join, False),
        ([REPLACEABLE] * 3, bootstrap_cluster, False),
    ],
)
def test_a_voter_list_that_an_operator_has_chosen_is_never_marked_for_trimming(
    tagged, tags, function, may_be_trimmed
):
    record, is_new = run(tagged(*tags), function)
    assert (is_new, len(record.polity), is_automatic(record.polity)) == (True, ID_BYTES, may_be_trimmed)


@pytest.mark.parametrize(
    ("tags", "bootstraps"),
    [
        ([PLANNED] * 3, True),
        ([PERMANENT] * 3, False),
        ([PLANNED | {"expects": 4}] * 3, False),
        ([PLANNED | {"expects": 2}] * 2, False),
        ([PERMANENT] * 3 + [PLANNED | {"status": "left"}], False),
    ],
)
def test_a_plan_is_carried_out_once_its_voters_and_at_least_three_have_joined(tagged, tags, bootstraps):
    assert (run(tagged(*tags), bootstrap_if_planned) is not None) is bootstraps


@pytest.mark.parametrize(
    ("third", "are_up"),
    [({"expects": 3}, True), ({"expects": 4}, False), ({"expects": 0}, False), ({"status": "failed"}, False)],
)
def test_agents_bootstrap_only_if_the_highest_expected_number_is_alive(tagged, third, are_up):
    assert are_expected_agents_up(tagged(REPLACEABLE, REPLACEABLE, third).members()) is are_up


@pytest.mark.parametrize(
    ("tags", "options"),
    [
        ({"expects": 4}, {}),
        (REPLACEABLE, {"expect": 4}),
        (REPLACEABLE, {"rule": SimpleMajority._replace(min_votes=4)}),
    ],
)
def test_three_voters_are_too_few_if_four_were_asked_for(tagged, tags, options):
    with pytest.raises(FoundingRefused):
        run(tagged(*[tags] * 3), bootstrap_cluster, **options)


@pytest.mark.parametrize(
    ("tags", "function", "options", "quorum"),
    [
        (PLANNED, bootstrap_cluster, {"rule": SimpleMajority}, 3),
        (PLANNED, bootstrap_or_join, {}, 2),
        (PERMANENT, bootstrap_or_join, {}, 2),
    ],
)
def test_only_an_explicit_rule_needs_all_of_three_voters(tagged, tags, function, options, quorum):
    record, _ = run(tagged(*[tags] * 3), function, **options)
    assert record.current.q == quorum


def test_a_bootstrap_waits_for_as_long_as_tags_arrive_and_three_nodes_lack_one(tagged):
    group = tagged(*[REPLACEABLE] * 3, *[NON_VOTER] * 4)
    group.at(0.5 * TAG_SPREAD_S, group.tags.pop, "n4")
    group.at(1.5 * TAG_SPREAD_S, group.tags.pop, "n5")
    assert run(group)[0].current.n == 5


@pytest.mark.parametrize("timeout_s", [TAG_SPREAD_S, 15])
def test_nodes_that_never_get_a_tag_do_not_prevent_a_bootstrap(tagged, timeout_s):
    record, _ = run(tagged(*[REPLACEABLE] * 3, *[NON_VOTER] * 3), timeout_s=timeout_s)
    assert record.current.n == 3


def test_a_bootstrap_waits_for_the_tag_of_the_last_node(tagged):
    group = tagged(REPLACEABLE, REPLACEABLE, NON_VOTER)
    group.at(3, group.tags.pop, "n3")
    assert run(group)[0].current.n == 3


def test_a_bootstrap_that_may_still_complete_is_not_reported_as_refused(tagged):
    group = tagged(*[REPLACEABLE] * 3)
    group.on_ask = lambda message: isinstance(message, m.Accept) and group.kill("n3")
    with pytest.raises(OutcomeUnknown):
        run(group)


def test_a_bootstrap_that_times_out_after_its_record_was_chosen_has_succeeded(tagged):
    group = tagged(*[REPLACEABLE] * 3)
    group.on_ask = lambda message: isinstance(message, m.Offer) and message.chosen and group.kill("n3")
    assert run(group, timeout_s=0.5) == (entered_record(group.ledger("n1")), True)


@pytest.mark.parametrize(
    ("silent", "status", "timeout_s", "missing"),
    [
        ([], "alive", 5, ()),
        ([], "failed", 5, ("n3",)),
        (["n3"], "alive", 5, ("n3",)),
        (["n3"], "alive", 0.5, ()),
    ],
)
def test_a_rival_is_blamed_only_if_no_node_is_missing_that_both_need(
    tagged, silent, status, timeout_s, missing
):
    group = tagged(*[REPLACEABLE] * 3)
    group.sleep(60)
    group.down.update(silent)
    group.status["n3"] = status

    def outbid(message):
        if isinstance(message, m.Prepare):
            rival = Ballot(message.ballot.round + 1, b"a rival!")
            group.send_query("n2", message._replace(attempt=rival.proposer, ballot=rival))

    group.on_ask = outbid
    outcome = run(group, bootstrap_with, timeout_s, nodes=group.voters(), rule=MAJORITY)
    assert outcome.missing == missing
    assert outcome.verdict is (BootstrapVerdict.MISSING if missing else BootstrapVerdict.CLASH)
    with pytest.raises(FoundingRefused):
        run(group, timeout_s=timeout_s)


def test_a_bootstrap_is_called_blocked_only_after_a_full_wait_for_its_own_nodes(tagged):
    group, stop = tagged(*[REPLACEABLE] * 4), Stop()
    nodes = "n2", "n3", "n4"
    group.send_query("n2", m.Prepare(b"earlier!", m.NO_POLITY, 0, VOTER_LIST, Ballot(1, b"earlier!")))
    assert predict_failure(group.session("n2"), nodes) is None
    group.down.add("n4")
    group.at(group.now_s + 0.1, stop.set)
    assert predict_failure(group.session("n2", stop), nodes) is None


def test_a_cluster_may_have_exactly_the_maximum_of_voters(tagged, monkeypatch):
    monkeypatch.setattr("polity_cli.core.membership.bootstrap.MAX_VOTERS", 3)
    assert run(tagged(*[REPLACEABLE] * 3))[0].current.n == 3
    with pytest.raises(BadInput):
        run(tagged(*[REPLACEABLE] * 4))


def test_the_protocol_alone_marks_no_list_for_trimming(tagged):
    assert not is_automatic(run(tagged(PERMANENT), bootstrap_with, nodes=["n1"], rule=MAJORITY).polity)


def test_no_bootstrap_starts_if_the_cluster_appeared_while_this_node_gave_way(tagged):
    group = tagged(*[REPLACEABLE] * 3)
    record = group.record_of(["n1", "n2", "n3"])
    assert run(group, give_way=lambda: group.enter(record, "n1", "n2", "n3")) == (record, False)
    assert not any(isinstance(message, m.Prepare) for message in group.sent)
