"""Voter changes, including concurrent ones, and the errors they raise."""

from pathlib import Path

import pytest

from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.core.membership import voters
from polity_cli.core.membership.reconcile import reconcile
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import BadInput, NoQuorum, OutcomeUnknown, Unfit
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import voter_id


def test_a_change_by_another_node_is_considered_before_the_next_one(simulated) -> None:
    cluster = simulated(5, rule=SimpleMajority)
    cluster.kill("n5")
    one, two = (cluster.session(f"n{n}") for n in (3, 4))
    first, second = (voters.read_voter_status(it, deadline=Deadline(5)) for it in (one, two))
    voter_changes = [voters.change_to_remove([name], first) for name in ("n1", "n2")]
    assert [voters.plan(voter_change, first).lacks for voter_change in voter_changes] == [0, 0]
    assert voters.carry_out(one, voter_changes[0], first, deadline=Deadline(20)).voter_list.epoch == 3
    with pytest.raises(Unfit, match="3 voters, of which 2 are reachable"):
        voters.carry_out(two, voter_changes[1], second, deadline=Deadline(20))
    assert {cluster.ledger(f"n{n}").me().epoch for n in (2, 3, 4)} == {3}
    # `may_block` overrides the refusal.
    found = voters.read_voter_status(two, deadline=Deadline(5))
    with pytest.raises(OutcomeUnknown):
        voters.carry_out(two, voter_changes[1], found, deadline=Deadline(5), may_block=True)


@pytest.mark.parametrize("asks", [6, 10])
def test_slow_voters_are_asked_again_before_a_change_is_refused(simulated, asks) -> None:
    cluster = simulated(5, rule=SimpleMajority)
    it = cluster.session("n1")
    cluster.down.update({"n2", "n3", "n4"})
    found = voters.read_voter_status(it, deadline=Deadline(5))
    voter_change = voters.change_to_remove(["n5"], found)
    assert voters.plan(voter_change, found).lacks
    asked = 0

    def on_ask(message: m.Query) -> None:
        nonlocal asked
        asked += 1
        if asked == asks:
            cluster.down.clear()

    cluster.on_ask = on_ask
    assert voters.carry_out(it, voter_change, found, deadline=Deadline(20)).voter_list.epoch == 3


def test_a_proposed_change_without_a_decision_is_unknown(simulated) -> None:
    cluster = simulated(3, 4, rule=SimpleMajority)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Accept):
            # One voter reports that the record is chosen. After that, no voter answers.
            cluster.enter(cluster.record.joint_with(voter_set(1, 2, 3, 4)), "n3")
        elif isinstance(message, m.Fetch):
            cluster.down.update(cluster.voters())

    it = cluster.session("n1")
    found = voters.read_voter_status(it, deadline=Deadline(5))
    cluster.on_ask = on_ask
    voter_change = VoterChange(add=(Enrolled(voter_id(4), "n4"),))
    with pytest.raises(OutcomeUnknown, match="not known whether the voter list was changed"):
        voters.carry_out(it, voter_change, found, deadline=Deadline(8))


def test_a_change_without_a_quorum_cannot_take_effect_later(simulated) -> None:
    cluster = simulated(3, 4, rule=SimpleMajority)
    it = cluster.session("n1")
    found = voters.read_voter_status(it, deadline=Deadline(5))
    cluster.down.update({"n2", "n3"})
    with pytest.raises(NoQuorum) as caught:
        voters.carry_out(it, VoterChange(add=(Enrolled(voter_id(4), "n4"),)), found, deadline=Deadline(3))
    assert "the request is not pending" in caught.value.hint


def test_a_node_that_missed_a_change_asks_a_quorum_first(simulated) -> None:
    cluster = simulated(4, rule=SimpleMajority)
    cluster.down.add("n4")
    first = cluster.session("n1")
    found = voters.read_voter_status(first, deadline=Deadline(5))
    voters.carry_out(first, voters.change_to_remove(["n4"], found), found, deadline=Deadline(20))
    cluster.down = {"n1", "n2", "n3"}
    late = cluster.session("n4")
    found = voters.read_voter_status(late, deadline=Deadline(5))
    with pytest.raises(NoQuorum):
        voters.carry_out(late, voters.change_to_add(late, ["n4"], found), found, deadline=Deadline(3))
    cluster.down.clear()
    changed = voters.carry_out(
        late, VoterChange(add=(Enrolled(voter_id(4), "n4"),)), found, deadline=Deadline(20)
    )
    assert (changed.voter_list.epoch, changed.voter_list.current) == (5, voter_set(1, 2, 3, 4))
    entered = cluster.ledger("n4")
    assert voter_list_codec.decode_record(entered.record(entered.me().digest) or b"") == changed.voter_list


def test_an_existing_voter_is_refused_as_the_replacement_for_another(simulated) -> None:
    cluster = simulated(3, 4, rule=SimpleMajority)
    it = cluster.session("n1")
    found = voters.read_voter_status(it, deadline=Deadline(5))
    with pytest.raises(BadInput, match="n2 is already a voter"):
        voters.change_to_replace(it, "n3", "n2", found)
    voter_change = voters.change_to_replace(it, "N3", "N4", found)  # as people may type them
    assert {e.node for e in voters.plan(voter_change, found).target.voters} == {"n1", "n2", "n4"}


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_a_node_completes_the_voter_change_of_another_node_only_if_it_is_abandoned(
    simulated, tmp_path: Path, is_abandoned: bool
) -> None:
    cluster = simulated(3, 4, rule=SimpleMajority)
    joint = cluster.record.joint_with(voter_set(1, 2, 3, 4))
    steps = [joint] if is_abandoned else [joint, joint.completed()]
    waits: list[float] = []

    def wait(seconds: float) -> bool:
        waits.append(seconds)
        if steps:
            cluster.enter(steps.pop(0))
        return False

    is_changed = reconcile(
        cluster.session("n2"),
        ReconcileSettings(),
        state_dir=str(tmp_path),
        wait=wait,
    )
    assert is_changed == is_abandoned
    assert any(isinstance(message, m.Prepare) for message in cluster.sent) == is_abandoned
    assert {ledger.me().epoch for ledger in cluster.ledgers()} == {joint.epoch + 1}
    assert waits[0] < 5 < 15 < waits[1]
    assert len(waits) == 2


def test_a_change_that_has_taken_effect_can_be_repeated(simulated) -> None:
    it = simulated(3, 4).session("n1")
    for _ in range(2):
        found = voters.read_voter_status(it, deadline=Deadline(5))
        voter_change = voters.change_to_replace(it, "n3", "n4", found)
        changed = voters.carry_out(it, voter_change, found, deadline=Deadline(30))
        assert {e.node for e in changed.voter_list.voters} == {"n1", "n2", "n4"}
    assert voters.plan(voters.change_to_remove(["n3"], found, ["n3"]), found).is_empty
    with pytest.raises(BadInput, match="n9 is not on the voter list"):
        voters.change_to_replace(it, "n9", "n4", found)
