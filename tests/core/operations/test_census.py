"""An automatic bootstrap needs most of Serf's members. `tests/proofs/simulation/group_start.py` has races."""

import pytest

from polity_cli.core.client.client import open_session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.messages import Prepare
from polity_cli.core.membership.auto_bootstrap import bootstrap_or_join
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.operations.census import MEMBER_COUNT, MemberCensus
from polity_cli.devcluster import wait_for
from polity_cli.errors import BadInput, FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.real.cluster.commands import UNFIT, ask, ok

UNTAGGED = {"votes": False, "auto": "", "expects": 0}


@pytest.fixture
def fleet(scripted_group):
    """Makes a group whose first nodes have the voter tag. The last nodes get the given statuses."""

    def make(size, *statuses, voters=3):
        group = scripted_group(0, size)
        names = node_names(size)
        group.tags = dict.fromkeys(names[voters:], UNTAGGED)
        group.status = dict(zip(reversed(names), statuses, strict=False))
        group.down = set(group.status)
        return group

    return make


def bootstrap(group, timeout_s=15):
    return bootstrap_or_join(group.session("n1"), deadline=Deadline(timeout_s))[0].current.n


def find_untagged_members(session, deadline):
    census = MemberCensus(session)
    census.take(deadline)
    return census.untagged


@pytest.mark.parametrize(("size", "voters"), [(3, 3), (5, 3), (36, 36), (36, 19)])
def test_no_ping_is_sent_if_most_members_have_the_tag(fleet, size, voters):
    group = fleet(size, voters=voters)
    assert (bootstrap(group), group.pings) == (voters, [])


@pytest.mark.parametrize(("size", "failed"), [(6, 0), (6, 2), (50, 0), (50, 24), (1000, 499)])
def test_three_agents_bootstrap_if_most_members_answer(fleet, size, failed):
    group = fleet(size, *["failed"] * failed)
    assert (bootstrap(group), group.pings) == (3, ["n1"])


@pytest.mark.parametrize(("status", "pings"), [("failed", 0), ("leaving", 0), ("alive", 3)])
@pytest.mark.parametrize("size", [6, 50])
def test_half_of_the_members_are_too_few_except_for_an_operator(fleet, size, status, pings):
    group = fleet(size, *[status] * (size // 2))
    with pytest.raises(
        FoundingRefused, match=rf"{size // 2} of Serf's {size} members .*\({status}\)"
    ) as info:
        bootstrap(group)
    assert "`polity found`" in info.value.hint
    assert len(group.pings) == pings
    assert not any(isinstance(message, Prepare) for message in group.sent)
    assert bootstrap_cluster(group.session("n1"), deadline=Deadline(15))[1]


@pytest.mark.parametrize("count", [6, 7])
def test_the_largest_member_list_among_the_participants_counts(fleet, count):
    group = fleet(3)
    group.answers = {("n2", MEMBER_COUNT): {"count": 4}, ("n3", MEMBER_COUNT): {"count": count}}
    unknown = count - 3
    text = f"{unknown} of Serf's {count} members .*: {unknown} that `serf members` lists on n3, but not here"
    with pytest.raises(FoundingRefused, match=text):
        bootstrap(group)
    assert not any(isinstance(message, Prepare) for message in group.sent)
    assert bootstrap_cluster(group.session("n1"), deadline=Deadline(15))[1]


def test_untagged_members_make_up_for_a_larger_list(fleet):
    group = fleet(5)
    group.answers = {("n2", MEMBER_COUNT): {"count": 9}}
    assert (bootstrap(group), group.pings) == (3, ["n1"])


def test_a_participant_whose_tag_arrives_during_a_ping_is_asked_too(fleet):
    group = fleet(6, *["alive"] * 3)
    group.answers = {("n4", MEMBER_COUNT): {"count": 8}}
    group.at(0.3, group.tags.pop, "n4")
    group.at(0.3, group.down.discard, "n4")
    with pytest.raises(FoundingRefused, match="lists on n4"):
        bootstrap(group)


@pytest.mark.parametrize("answer", [{}, {"count": "many"}, {"count": 5}])
def test_a_participant_without_a_list_twice_as_large_prevents_nothing(fleet, answer):
    group = fleet(3)
    group.answers = {("n2", MEMBER_COUNT): answer}
    group.closed_ports = {"n3"}
    assert bootstrap(group) == 3


def test_members_that_have_left_do_not_count(fleet):
    assert bootstrap(fleet(50, *["left"] * 47)) == 3


def test_the_answers_to_several_pings_add_up(fleet):
    group = fleet(9)
    answers = iter([["n4"], [], ["n5"]])
    group.untagged_nodes = lambda source: next(answers)
    assert bootstrap(group) == 3


def test_a_tag_that_arrives_ends_the_wait(fleet):
    group = fleet(6, *["alive"] * 3)
    group.at(0.3, group.tags.pop, "n4")
    assert find_untagged_members(group.session("n1"), Deadline(15)) == set()
    assert group.pings == ["n1"]


def test_a_cluster_that_appears_during_the_wait_is_the_result(fleet):
    group = fleet(6, *["alive"] * 3)
    record = group.record_of(["n1", "n2", "n3"])
    group.untagged_nodes = lambda source: group.enter(record, "n1") and []
    assert bootstrap_or_join(group.session("n1"), deadline=Deadline(15)) == (record, False)


def test_too_many_voters_send_no_ping(fleet):
    group = fleet(600, voters=256)
    with pytest.raises(BadInput, match="at most 255"):
        bootstrap(group)
    assert group.pings == []


@pytest.mark.slow
def test_a_real_serf_confirms_only_members_without_the_tag(cluster):
    nodes = cluster(7, voters="none").nodes
    for node in nodes[1:3]:
        with node.serf() as serf:
            serf.tags({"polity": "voter"})
    with open_session(Settings(nodes[0].rpc_addr, None, str(nodes[0].state_dir), "polity", None)) as session:
        stale = tuple(node._replace(votes=False) for node in session.members())
        session.members = lambda: stale
        untagged = find_untagged_members(session, Deadline(60))
    assert len(untagged) >= 4
    assert not untagged & {node.name for node in nodes[1:3]}


def prune(dead, sender, receivers):
    """Remove dead members, until every receiver has heard of it. Serf's gossip can be late or get lost."""

    def is_known_everywhere():
        listed = {name for node in receivers for name in node.members()} & {node.name for node in dead}
        with sender.serf() as serf:
            for name in listed:
                serf.force_leave(name, prune=True)
        return not listed

    wait_for(is_known_everywhere, 60, "all nodes to forget the dead members")


@pytest.mark.slow
def test_an_election_and_doctor_report_the_failed_half_until_a_member_is_removed(cluster):
    nodes = cluster(3, voters="agent")
    first = nodes.nodes[0]
    others = [nodes.add_node(voters="none") for _ in range(3)]
    nodes.wait_converged()
    for node in others:
        node.kill()
    wait_for(lambda: list(first.members().values()).count("failed") == 3, 90, "the failures")
    refused = ask(first, "elect", "primary")
    assert (refused.code, "3 of Serf's 6 members" in refused.data["error"]) == (UNFIT, True)
    assert "3 of Serf's 6 members" in first.polity("doctor").stdout
    prune(others[:1], first, nodes.nodes[:3])
    ok(ask(first, "elect", "primary", "--wait", "--timeout", "60"))


@pytest.mark.slow
def test_a_new_node_goes_by_the_failed_members_that_only_the_others_list(cluster):
    nodes = cluster(2, voters="agent")
    others = [nodes.add_node(voters="none") for _ in range(4)]
    nodes.wait_converged()
    for node in others:
        node.kill()
    for node in nodes.nodes[:2]:
        wait_for(lambda node=node: list(node.members().values()).count("failed") == 4, 90, "the failures")
    new = nodes.add_node(voters="agent")
    refusal = "4 that `serf members` lists on n1, but not here"
    wait_for(lambda: refusal in new.polity("doctor").stdout, 60, "the doctor to report the missing members")
    assert refusal in ask(new, "elect", "primary").data["error"]
    prune(others, new, nodes.nodes[:2])
    ok(ask(new, "elect", "primary", "--wait", "--timeout", "60"))
