"""Read-only queries: the voter set, lists of roles and holders, roll calls and logs."""

from collections.abc import Iterable
from copy import deepcopy
from itertools import count

import pytest

from polity_cli.core.client import queries
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.operation import Order, Purpose, Verdict
from polity_cli.core.consensus.tenure import FORGOTTEN, VACANT, marked_claim
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import TIMEOUT_S, alter_raising, elect, holds, operations, recall, run
from tests.proofs.simulator.cluster import Cluster, bootstrapped, node_names, unreliable
from tests.proofs.simulator.voter_lists import POLITY, ROLE, voter_id

HELD = VACANT.filled_by("n2", b"claim--1")
ROLES = [f"role {number:02}" for number in range(30)]


# Learning the voter list.


@pytest.mark.parametrize("size", [3, 100])
def test_the_voter_set_is_fetched_in_pages(size: int) -> None:
    cluster, record = bootstrapped(size)
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) == record
    fetched = {message.page for message in cluster.sent if isinstance(message, m.Fetch)}
    assert len(fetched) == len(voter_list_codec.pages(voter_list_codec.encode_record(record)))
    assert (len(fetched) > 1) == (size == 100)


@pytest.mark.parametrize("seed", range(5))
def test_the_voter_set_is_fetched_despite_lost_messages(seed: int) -> None:
    cluster, record = bootstrapped(40, seed=seed)
    cluster.faults = unreliable(0.3, 0.3)
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) == record


def test_there_is_no_cluster_if_no_voter_has_joined_one() -> None:
    cluster = Cluster(5)
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) is None
    assert cluster.now_s < 1.0, "all voters have answered"


def test_one_voter_is_enough_to_fetch_the_voter_set() -> None:
    cluster = Cluster(5)
    record = cluster.record_of()
    cluster.enter(record, "n5")
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) == record


def test_slow_voters_are_awaited_before_reporting_that_there_is_no_cluster() -> None:
    cluster = Cluster(5)
    cluster.enter(cluster.record_of(), "n5")
    cluster.down.add("n5")
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) is None
    assert sum(isinstance(message, m.Fetch) for message in cluster.sent) == 3


def test_no_answer_at_all_is_reported_as_no_quorum() -> None:
    cluster, _ = bootstrapped(5)
    cluster.kill(*node_names(5))
    with pytest.raises(NoQuorum, match="no voter of this cluster answered") as caught:
        queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S))
    assert "polity doctor" in caught.value.hint
    assert cluster.now_s < TIMEOUT_S


def test_garbage_with_a_matching_digest_is_ignored() -> None:
    cluster, record = bootstrapped(5)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n1" and isinstance(reply, m.Page):
            reply = reply._replace(data=b"garbage", digest=voter_list_codec.digest(b"garbage"))
        return [(node, codec.encode(reply))]

    cluster.tamper = lie
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) == record


def test_an_error_says_that_all_voter_lists_were_unreadable() -> None:
    cluster, _ = bootstrapped(5)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.Page)
        future = b"\x94\x02" + reply.data[2:]
        return [(node, codec.encode(reply._replace(data=future, digest=voter_list_codec.digest(future))))]

    cluster.tamper = lie
    with pytest.raises(NoQuorum, match=r"cannot read the voter list sent by") as caught:
        queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S))
    assert "version" in caught.value.hint
    assert cluster.network.undecodable


@pytest.mark.parametrize(("size", "garbled"), [(5, 0), (100, 0), (100, 1)])
def test_one_garbled_page_does_not_prevent_learning_the_voter_list(size: int, garbled: int) -> None:
    cluster, record = bootstrapped(size)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n1" and isinstance(reply, m.Page) and reply.page == garbled:
            reply = reply._replace(data=b"garbage")
        return [(node, codec.encode(reply))]

    cluster.tamper = lie
    assert queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(TIMEOUT_S)) == record


def test_answers_to_another_request_are_ignored() -> None:
    cluster, record = bootstrapped(3)
    cluster.down.update(node_names(3))
    page = voter_list_codec.encode_record(record)
    cluster.send_answer(
        "n1", m.Page(b"another!", voter_id(1), POLITY, 1, voter_list_codec.digest(page), 0, 1, page)
    )
    roles = m.RoleList(b"another!", voter_id(1), POLITY, 1, ("ghost",), False)
    for number in (1, 2, 3):
        cluster.send_answer(f"n{number}", roles._replace(voter=voter_id(number)), after_s=3.0)
    with pytest.raises(NoQuorum):
        queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(2.0))
    with pytest.raises(NoQuorum):
        queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(5.0))


# Lists of roles.


def touch(cluster: Cluster, record: VoterList, node: str, roles: Iterable[str]) -> None:
    """Give one voter a trace of these roles."""
    for role in roles:
        handler.handle(
            cluster.ledger(node),
            m.Prepare(b"attempt!", record.polity, record.epoch, role, Ballot(1, b"attempt!")),
        )


def test_hundreds_of_long_names_are_listed_although_voters_know_different_ones() -> None:
    cluster, record = bootstrapped(5)
    roles = [f"{number:04d}-" + "a very long name of a röle " * 4 for number in range(300)]
    for at, role in enumerate(roles):
        for offset in range(3):
            touch(cluster, record, f"n{(at + offset) % 5 + 1}", [role])
    assert queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(600.0)) == tuple(roles)
    # Every decision has left a trace with a quorum, so two voters may be down.
    cluster.kill("n1", "n4")
    assert queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(600.0)) == tuple(roles)


@pytest.mark.parametrize("seed", range(3))
def test_lists_are_complete_although_messages_are_lost(seed: int) -> None:
    cluster, record = bootstrapped(5, seed=seed)
    roles = [f"role-{number}" for number in range(150)]
    for at, role in enumerate(roles):
        for offset in range(3):
            touch(cluster, record, f"n{(at + offset) % 5 + 1}", [role])
    cluster.faults = unreliable(0.2, 0.2, 0.2)
    listed = queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(600.0))
    assert listed == tuple(sorted(roles))


def test_names_are_sorted_by_their_bytes() -> None:
    cluster, record = bootstrapped(3)
    roles = ["a", "z", "ä", "\uffee", "\U0001f600"]
    for node in node_names(3):
        touch(cluster, record, node, roles)
    assert queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(TIMEOUT_S)) == tuple(roles)


def test_a_list_of_roles_needs_a_quorum() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n3", "n4", "n5")
    cluster.add("copy", deepcopy(cluster.ledger("n3")))
    with pytest.raises(NoQuorum, match="2 of 5 voters answered, 3 are needed; no answer from n3, n4, n5"):
        queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(TIMEOUT_S))
    assert cluster.now_s < 2.0


def test_requests_to_unresponsive_voters_back_off() -> None:
    def asked_s(answer_s: float) -> list[float]:
        cluster, record = bootstrapped(5)
        cluster.answer_s = answer_s
        cluster.down |= {"n3", "n4", "n5"}
        times: list[float] = []
        cluster.on_ask = lambda message: times.append(cluster.now_s)
        with pytest.raises(NoQuorum):
            queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(TIMEOUT_S))
        return [at - times[0] for at in times]

    assert asked_s(0.0) == pytest.approx([0, 0.45, 0.9, 1.35, 1.8, 2.7, 4.5, 8.1, 11.7], abs=0.03)
    assert asked_s(0.6) == pytest.approx([0, 0.9, 1.8, 2.7, 3.6, 5.4, 9.0], abs=0.03)


def test_a_role_listing_offers_the_voter_list_to_a_voter_that_missed_the_bootstrap() -> None:
    cluster = Cluster(3)
    record = cluster.record_of()
    cluster.enter(record, "n1", "n2")
    assert queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(5.0)) == ()
    assert cluster.ledger("n3").me().polity == record.polity


# Lists of holders, also if a new voter knows none of them.


def carried_over(*, is_confirmed):
    """Four voters, of which n1 is new and answers first."""
    cluster, record = bootstrapped(4)
    record = record._replace(epoch=3)
    cluster.enter(record)
    cluster.message_bytes = 2000
    for node in ("n2", "n3", "n4"):
        for role in ROLES:
            if is_confirmed:
                handler.handle(
                    cluster.ledger(node), m.Announce(*record[:2], role, Ballot(1, b"election"), HELD)
                )
            accept(cluster, record, node, role, 2, HELD)
    return cluster, record


def accept(cluster, record, node, role, number, tenure):
    handler.handle(
        cluster.ledger(node), m.Accept(b"attempt1", *record[:2], role, Ballot(number, b"attempt1"), tenure)
    )


def listed(cluster, record):
    runner = cluster.broadcaster()
    return queries.list_holders(runner, record, deadline=Deadline(15))


def test_a_role_listing_uses_late_answers_if_the_first_quorum_is_inconclusive():
    assert listed(*carried_over(is_confirmed=False)) == (dict.fromkeys(ROLES, HELD), [])


def test_confirmed_roles_are_known_although_an_old_voter_is_dead():
    cluster, record = carried_over(is_confirmed=True)
    cluster.kill("n4")
    assert listed(cluster, record) == (dict.fromkeys(ROLES, HELD), [])


def test_a_role_that_may_have_changed_is_left_out_of_the_listing_for_a_separate_query():
    cluster, record = carried_over(is_confirmed=True)
    accept(cluster, record, "n3", ROLES[0], 3, HELD.emptied(b"claim--2"))
    cluster.kill("n4")
    assert listed(cluster, record) == (dict.fromkeys(ROLES[1:], HELD), ROLES[:1])


@pytest.mark.parametrize("senders", [[], ["copy"]], ids=["silent", "from another node"])
def test_a_late_answer_counts_only_from_its_own_node(senders):
    cluster, record = carried_over(is_confirmed=False)
    cluster.tamper = lambda node, data: [(it, data) for it in (senders if node == "n4" else [node])]
    assert listed(cluster, record) == ({}, ROLES)


@pytest.mark.parametrize("forgotten", [ROLES[:1], ROLES[:4]], ids=["one", "several"])
def test_a_returning_voter_does_not_restore_the_holder_of_a_forgotten_role(forgotten):
    cluster, record = bootstrapped(5)
    rng, runner = cluster.rng, cluster.broadcaster()
    rng.round_floor = count(1, 10).__next__

    def run(purpose, *roles):
        for role in roles:
            claim = marked_claim(rng.id(), FORGOTTEN) if purpose is Purpose.FORGET else rng.id()
            run_operation(
                runner,
                Order(purpose, role, "n1", claim),
                record,
                local=None,
                deadline=Deadline(15),
            )

    run(Purpose.ELECT, *forgotten, "web")
    cluster.kill("n1")
    run(Purpose.RECALL, *forgotten)
    run(Purpose.FORGET, *forgotten)
    fewer = VoterChange(remove=frozenset({"n5"})).applied_to(record.current)
    record = alter_raising(cluster, record, fewer, node="n2").voter_list
    cluster.heal()
    cluster.enter(record, "n1")
    assert cluster.ledger("n2").roles() == ["web"]
    tenures, unsettled = listed(cluster, record)
    assert ([*tenures], unsettled) == (["web"], forgotten)


# Roll calls, logs and the ends of commands.


def test_a_roll_call_returns_the_voters_that_answer_and_their_voter_lists() -> None:
    cluster, _ = bootstrapped(3)
    cluster.down.add("n2")
    present = queries.roll_call(
        cluster.broadcaster(),
        deadline=Deadline(TIMEOUT_S),
        enough=lambda names: len(names) >= 3,
    )
    assert {node: page.polity for node, page in present.items()} == {"n1": POLITY, "n3": POLITY}
    assert len(cluster.sent) == 4, "a living voter may have missed some questions"
    assert cluster.now_s < 2.0
    began_s = cluster.now_s
    cluster.down.clear()
    assert (
        len(
            queries.roll_call(
                cluster.broadcaster(),
                deadline=Deadline(9.0),
                enough=lambda names: len(names) >= 3,
            )
        )
        == 3
    )
    assert cluster.now_s - began_s < 0.1


def test_a_roll_call_waits_longer_for_awaited_nodes() -> None:
    def present(*awaited: str) -> set[str]:
        cluster, _ = bootstrapped(3)
        cluster.down.add("n2")
        cluster.on_ask = lambda message: cluster.down.clear() if len(cluster.sent) > 5 else None
        found = queries.roll_call(
            cluster.broadcaster(),
            deadline=Deadline(TIMEOUT_S),
            enough=lambda names: False,
            awaited=awaited,
        )
        assert cluster.now_s < 5.0
        return set(found)

    assert present() == present("n1") == {"n1", "n3"}
    assert present("n2") == {"n1", "n2", "n3"}
    assert present("n9") == {"n1", "n2", "n3"}


def test_voters_log_a_missed_vacancy_from_a_stand_message() -> None:
    cluster, record = bootstrapped(5)
    assert elect(cluster, record).verdict is Verdict.WON
    cluster.on_ask = lambda message: setattr(
        cluster, "down", {"n1", "n3", "n4", "n5"} if isinstance(message, m.Accept) else set()
    )
    recall(cluster, record, "n3", timeout_s=3.0)
    cluster.heal()
    assert holds(elect(cluster, record, "n2", hint=True)) == ("n2", 3)
    cluster.kill("n2")
    found = queries.list_tenures(
        cluster.broadcaster(),
        record,
        ROLE,
        current=None,
        limit=9,
        deadline=Deadline(TIMEOUT_S),
    )
    assert [entry.term for entry in found] == [3, 2, 1]


def test_the_log_of_a_role_comes_from_a_quorum() -> None:
    cluster, record = bootstrapped(5)
    for number in range(12):
        node = f"n{number % 5 + 1}"
        assert elect(cluster, record, node).verdict is Verdict.WON
        if number == 3:
            cluster.kill("n5")
        run(cluster, record, Purpose.RECALL, node)
    it = operations(cluster)
    found = queries.list_tenures(it, record, ROLE, current=None, limit=100, deadline=Deadline(TIMEOUT_S))
    assert [entry.term for entry in found] == list(range(24, 0, -1))
    assert [entry.holder for entry in found[::-1][:4]] == ["n1", None, "n2", None]
    few = queries.list_tenures(it, record, ROLE, current=None, limit=3, deadline=Deadline(TIMEOUT_S))
    assert few == found[:3]
    assert (
        queries.list_tenures(it, record, "another", current=None, limit=9, deadline=Deadline(TIMEOUT_S)) == []
    )
    cluster.kill("n3", "n4")
    with pytest.raises(NoQuorum, match="n3, n4, n5"):
        queries.list_tenures(it, record, ROLE, current=None, limit=9, deadline=Deadline(TIMEOUT_S))


def test_only_the_voter_of_a_node_can_say_when_a_command_ended_there() -> None:
    cluster, _ = bootstrapped(3)

    def tell(node: str, data: bytes) -> list[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.RunEnd)
        return [(node, codec.encode(reply._replace(term=int(node[1:]))))]

    cluster.tamper = tell
    assert (
        queries.ask_end(cluster.broadcaster(), ROLE, "n2", cluster_id=POLITY, deadline=Deadline(TIMEOUT_S))
        == 2
    )
    other = queries.ask_end(
        cluster.broadcaster(), ROLE, "n2", cluster_id=b"polity-2", deadline=Deadline(TIMEOUT_S)
    )
    assert other == 0, "the terms of another polity do not count"
    cluster.kill("n2")
    began = cluster.now_s
    assert (
        queries.ask_end(cluster.broadcaster(), ROLE, "n2", cluster_id=POLITY, deadline=Deadline(TIMEOUT_S))
        is None
    )
    assert cluster.now_s - began < 1.5
