"""Changes of the electorate from the first promise to the last record, on the simulated network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

import pytest

from polity_cli.consensus import messages as m
from polity_cli.consensus import reconfiguration
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.operation import Order, Purpose
from polity_cli.consensus.operation import Verdict as Ended
from polity_cli.consensus.quorum import QuorumPercentage
from polity_cli.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import OutcomeUnknown, SerfUnreachable, TwoPolities
from polity_cli.wire import codec, electorate_codec
from tests.simulator.calls import PATIENT_S, Died, alter, ask, holds
from tests.simulator.cluster import Cluster, founded, node_names, roll, unreliable
from tests.simulator.electorates import ROLE
from tests.simulator.network import Seeded


def die_after(cluster: Cluster, messages: int) -> None:
    """Raise Died after this many messages."""
    left = messages

    def on_ask(message: m.Query) -> None:
        nonlocal left
        if left == 0:
            cluster.on_ask = lambda message: None
            raise Died
        left -= 1

    cluster.on_ask = on_ask


GROW, SHRINK, MOVE = (3, (1, 2, 3, 4, 5)), (5, (1, 2, 3)), (3, (4, 5, 6))


@pytest.mark.parametrize(("before", "after"), [GROW, SHRINK, MOVE, (3, (1, 2, 3, 4)), (3, (2, 3, 4))])
def test_the_new_voters_alone_know_all_decisions(before: int, after: tuple[int, ...]) -> None:
    cluster, record = founded(before, 6)
    assert ask(cluster, record, Purpose.ELECT, "n1").verdict is Ended.WON
    assert ask(cluster, record, Purpose.ELECT, "n2", "gone").verdict is Ended.WON
    assert ask(cluster, record, Purpose.RECALL, "n2", "gone").verdict is Ended.RECALLED
    outcome = alter(cluster, record, roll(*after))
    assert (outcome.verdict, outcome.electorate.epoch) == (Verdict.CHANGED, 3)
    assert outcome.electorate.rolls == (roll(*after),)
    # The recall was accepted by all old voters, which may be a quorum of the new ones.
    is_known = len({1, 2, 3} & set(after)) >= outcome.electorate.current.q
    assert sorted(outcome.carried) == ([ROLE] if is_known else ["gone", ROLE])
    cluster.kill(*[f"n{n}" for n in range(1, 7) if n not in after])
    asker = f"n{after[0]}"
    assert holds(ask(cluster, record, Purpose.QUERY, asker)) == ("n1", 1)
    assert holds(ask(cluster, outcome.electorate, Purpose.ELECT, asker, "gone")) == (asker, 3)


def test_the_new_voters_alone_know_how_long_leases_last() -> None:
    cluster, record = founded(5, 8)
    cluster.down.update(("n4", "n5"))
    cluster.operations().renew(record, ROLE, "n1", 1, 3600, timeout_s=PATIENT_S)
    cluster.down = {"n1", "n2"}  # only n3 still knows the lease

    def keep_from_the_new(message: m.Query) -> None:
        is_first = isinstance(message, m.Renew) and kinds(cluster)["Renew"] == 2
        cluster.down = {"n1", "n2"} | ({"n6", "n7", "n8"} if is_first else set())

    cluster.on_ask = keep_from_the_new
    after = alter(cluster, record, roll(6, 7, 8), node="n3").electorate
    cluster.kill("n1", "n2", "n3", "n4", "n5")
    told = cluster.operations().leases(after, "another", timeout_s=PATIENT_S)
    assert 3590 < max(lease.older_s for lease in told) <= 3600


def test_no_lease_is_sent_if_all_have_ended() -> None:
    cluster, record = founded(3, 6)
    alter(cluster, record, roll(4, 5, 6))
    assert kinds(cluster)["Renew"] == 0


def test_the_old_voters_alone_cannot_decide_any_more() -> None:
    cluster, record = founded(3, 6)
    alter(cluster, record, roll(4, 5, 6))
    cluster.kill("n4", "n5", "n6")
    order = Order(Purpose.ELECT, ROLE, "n1", cluster.draws.id())
    ended = cluster.operations().run(order, record, local=None, timeout_s=5.0)
    assert ended.verdict in (Ended.NO_QUORUM, Ended.UNKNOWN)
    assert all(cluster.ledger(n).me().epoch == 3 for n in ("n1", "n2", "n3"))


def kinds(cluster: Cluster) -> dict[str, int]:
    """How many messages of each kind went out."""
    return Counter(type(message).__name__ for message in cluster.sent)


def test_a_change_of_a_hundred_voters_takes_two_messages_for_each_record() -> None:
    cluster, record = founded(100)
    assert ask(cluster, record, Purpose.ELECT, "n1").verdict is Ended.WON
    cluster.sent.clear()
    outcome = alter(cluster, record, roll(*range(1, 100)))
    assert (outcome.verdict, len(outcome.electorate.voters)) == (Verdict.CHANGED, 99)
    assert (kinds(cluster)["Delta"], kinds(cluster)["Offer"]) == (4, 0)
    assert holds(ask(cluster, outcome.electorate, Purpose.QUERY, "n2")) == ("n1", 1)


def test_voters_that_cannot_use_a_delta_get_the_pages_once() -> None:
    cluster, record = founded(60, 64)
    outcome = alter(cluster, record, roll(*range(1, 65)))
    assert (outcome.verdict, outcome.electorate.current.n) == (Verdict.CHANGED, 64)
    assert all(cluster.ledger(f"n{n}").me().epoch == 3 for n in range(1, 65))
    pages = len(
        electorate_codec.pages(electorate_codec.encode_record(record.joint_with(roll(*range(1, 65)))))
    )
    offers = [message for message in cluster.sent if isinstance(message, m.Offer)]
    assert pages > 1
    assert len(offers) == pages


@pytest.mark.parametrize("node", ["n1", "n64"])
def test_many_voters_that_are_behind_get_the_record_once(node: str) -> None:
    cluster, record = founded(64)
    newer = record._replace(epoch=3)
    cluster.enter(newer, *node_names(20))
    outcome = ask(cluster, newer, Purpose.ELECT, node)
    assert outcome.verdict is Ended.WON
    pages = len(electorate_codec.pages(electorate_codec.encode_record(newer)))
    assert kinds(cluster)["Offer"] == pages > 1


def test_another_quorum_rule_is_a_change_too() -> None:
    cluster, record = founded(5)
    stricter = QuorumPercentage(0.7, 4)
    outcome = alter(cluster, record, roll(1, 2, 3, 4, 5, rule=stricter))
    assert outcome.electorate.current == roll(1, 2, 3, 4, 5, rule=stricter)
    assert ask(cluster, outcome.electorate, Purpose.ELECT, "n1").required == 4


@pytest.mark.parametrize("wanted", ["nothing", "what is so already"])
def test_a_quorum_must_confirm_that_there_is_nothing_to_do(wanted: str) -> None:
    cluster, record = founded(3)
    target = None if wanted == "nothing" else record.current
    assert alter(cluster, record, target).verdict is Verdict.NOTHING
    assert all(isinstance(message, m.Read) for message in cluster.sent)
    assert cluster.sent
    cluster.down.update({"n2", "n3"})
    assert alter(cluster, record, target, timeout_s=3.0).verdict is Verdict.NO_QUORUM


def test_a_node_that_missed_a_change_does_not_rely_on_its_own_record() -> None:
    cluster, record = founded(4)
    cluster.down.add("n4")
    assert alter(cluster, record, roll(1, 2, 3)).verdict is Verdict.CHANGED
    cluster.down = {"n1", "n2", "n3"}
    alone = alter(cluster, record, record.current, node="n4", timeout_s=3.0)
    assert alone.verdict is Verdict.NO_QUORUM
    cluster.down.clear()
    assert alter(cluster, record, record.current, node="n4").verdict is Verdict.OVERTAKEN


def test_an_accepted_record_is_completed_by_a_node_that_wants_no_change() -> None:
    cluster, record = founded(3, 4)
    die_after(cluster, 3)  # prepare, offer, accept
    with pytest.raises(Died):
        alter(cluster, record, roll(1, 2, 3, 4))
    assert all(ledger.me().epoch < 2 for ledger in cluster.ledgers())
    outcome = alter(cluster, record, None, node="n2")
    assert (outcome.verdict, outcome.electorate.rolls) == (Verdict.CHANGED, (roll(1, 2, 3, 4),))


def test_a_last_record_that_no_voter_has_entered_is_unfinished() -> None:
    cluster, record = founded(3, 6)

    def cut(message: m.Query) -> None:
        if isinstance(message, m.Accept) and message.epoch == 2 and message.role == "":
            cluster.tamper = lambda node, data: (
                [(node, data)] if isinstance(codec.decode_reply(data), m.State) else []
            )

    cluster.on_ask = cut
    outcome = alter(cluster, record, roll(4, 5, 6), timeout_s=15.0)
    assert (outcome.verdict, outcome.electorate.epoch) == (Verdict.UNFINISHED, 3)
    assert outcome.may_take_effect
    cluster.heal()
    assert alter(cluster, outcome.electorate, None, node="n6").verdict is Verdict.NOTHING
    cluster.kill("n1", "n2", "n3")
    assert ask(cluster, outcome.electorate, Purpose.ELECT, "n4").verdict is Ended.WON


def test_a_late_copy_of_an_acceptance_does_not_end_a_change() -> None:
    cluster, record = founded(3, 4)
    accepts: list[m.Accept] = []

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Accept) and message.epoch == 1:
            accepts.append(message)
        elif isinstance(message, m.ListRoles) and accepts:
            # A late copy of the accept reaches voters that have entered the joint record.
            for node in ("n1", "n2", "n3"):
                cluster.send_query(node, accepts[-1])

    cluster.on_ask = on_ask
    assert alter(cluster, record, roll(1, 2, 3, 4)).verdict is Verdict.CHANGED


def test_a_refusal_can_show_that_a_voter_has_entered_the_record() -> None:
    cluster, record = founded(3)
    stricter = roll(1, 2, 3, rule=QuorumPercentage(0.6, 3))
    cluster.tamper = lambda node, data: (
        [(node, data)] if not isinstance(codec.decode_reply(data), m.Holding) or offered else []
    )
    offered: list[m.Query] = []

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Offer) and not message.chosen:
            offered.append(message)
        if isinstance(message, m.Offer) and message.chosen:
            offered.clear()  # all answers to the offer are lost, except the refusals below
            joint = record.joint_with(stricter)
            for node in cluster.voters():
                me = cluster.ledger(node).me()
                late = m.Refusal(
                    message.attempt, me.voter, me.polity, joint.epoch, message.digest, m.OLD_EPOCH, me.serial
                )
                cluster.send_answer(node, late)

    cluster.on_ask = on_ask
    outcome = alter(cluster, record, stricter, timeout_s=20.0)
    assert outcome.electorate.epoch >= 2
    assert outcome.verdict is not Verdict.OVERTAKEN


@pytest.mark.parametrize(("asked", "error"), [(m.Prepare, SerfUnreachable), (m.Offer, OutcomeUnknown)])
def test_a_failing_agent_makes_a_change_unknown_only_after_a_proposal(
    asked: type[m.Message], error: type[Exception]
) -> None:
    cluster, record = founded(3, 4)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, asked) and (not isinstance(message, m.Offer) or message.chosen):
            raise SerfUnreachable("the agent went away")

    cluster.on_ask = on_ask
    with pytest.raises(error):
        alter(cluster, record, roll(1, 2, 3, 4))


@pytest.mark.parametrize(("before", "after"), [GROW, SHRINK, MOVE])
def test_a_node_can_finish_a_change_that_was_interrupted_at_any_step(
    before: int, after: tuple[int, ...]
) -> None:
    ends = set()
    for messages in range(60):
        cluster, record = founded(before, 6)
        ask(cluster, record, Purpose.ELECT, "n1")
        die_after(cluster, messages)
        try:
            alter(cluster, record, roll(*after))
        except Died:
            pass
        else:
            break
        # Elections work in every epoch.
        assert holds(ask(cluster, record, Purpose.QUERY, "n2")) == ("n1", 1)
        assert ask(cluster, record, Purpose.ELECT, "n3", "other").verdict is Ended.WON
        known = cluster.operations().learn_electorate(timeout_s=PATIENT_S)
        assert known is not None
        outcome = alter(cluster, known, None if known.is_joint else roll(*after), node="n2")
        if outcome.verdict is Verdict.OVERTAKEN:
            known = cluster.operations().learn_electorate(timeout_s=PATIENT_S)
            assert known is not None
            outcome = alter(cluster, known, None if known.is_joint else roll(*after), node="n2")
        ends.add((known.epoch, outcome.verdict))
        newest = max(ledger.me().epoch for ledger in cluster.ledgers())
        assert newest == 3
        cluster.kill(*[f"n{n}" for n in range(1, 7) if n not in after])
        final = Electorate(record.polity, 3, (roll(*after),))
        asker = f"n{after[-1]}"
        assert holds(ask(cluster, final, Purpose.QUERY, asker)) == ("n1", 1)
        assert holds(ask(cluster, final, Purpose.QUERY, asker, "other")) == ("n3", 1)
    else:
        raise AssertionError("it never came to its end")
    assert {epoch for epoch, _ in ends} == {1, 2}, ends


@pytest.mark.parametrize("seed", range(12))
def test_two_changes_at_once_happen_one_after_the_other(seed: int) -> None:
    cluster, record = founded(3, 6, seed=seed)
    cluster.faults = unreliable(0.1, 0.1, 0.2, 0.5)
    ask(cluster, record, Purpose.ELECT, "n1")
    targets = [roll(1, 2, 3, 4), roll(4, 5, 6)]
    begun = reconfiguration.begin(
        record, targets[1], node="n2", alive=None, now_s=0.0, draws=Seeded(99), codec=electorate_codec
    )
    stray = begun.send  # the prepare of another node, which arrives again and again
    asked = 0

    def rival(message: m.Query) -> None:
        nonlocal asked
        asked += 1
        if asked % 5 == 0 and asked < 40:
            for prepare in stray:
                for node in ("n1", "n2", "n3"):
                    cluster.send_query(node, prepare)

    cluster.on_ask = rival
    for at, target in enumerate(targets):
        known = cluster.operations().learn_electorate(timeout_s=PATIENT_S)
        assert known is not None
        outcome = alter(cluster, known, target, node=f"n{at + 1}")
        while outcome.verdict is not Verdict.CHANGED or outcome.electorate.rolls != (target,):
            outcome = alter(cluster, outcome.electorate, target)
    cluster.faults = ()
    cluster.kill("n1", "n2", "n3")
    assert holds(ask(cluster, outcome.electorate, Purpose.QUERY, "n4")) == ("n1", 1)


def test_an_accepted_record_is_completed_before_the_wanted_one() -> None:
    cluster, record = founded(3, 6)
    # The first node dies when only one voter has accepted its record.
    heard = 0

    def on_ask(message: m.Query) -> None:
        nonlocal heard
        if isinstance(message, m.Accept):
            cluster.down.update({"n2", "n3"})
            heard += 1
        elif heard:
            raise Died

    cluster.on_ask = on_ask
    with pytest.raises(Died):
        alter(cluster, record, roll(1, 2, 3, 4))
    cluster.heal()
    outcome = alter(cluster, record, roll(4, 5, 6), node="n2")
    assert (outcome.verdict, outcome.electorate.rolls) == (Verdict.CHANGED, (roll(1, 2, 3, 4),))


def test_without_a_quorum_of_the_new_voters_a_change_stays_joint_and_elections_stop() -> None:
    cluster, record = founded(3, 6)
    cluster.down.update({"n5", "n6"})
    outcome = alter(cluster, record, roll(4, 5, 6), timeout_s=10.0)
    assert (outcome.verdict, outcome.electorate.is_joint) == (Verdict.UNFINISHED, True)
    assert set(outcome.silent) >= {"n5", "n6"}
    ended = cluster.operations().run(
        Order(Purpose.ELECT, ROLE, "n1", cluster.draws.id()), record, local=None, timeout_s=5.0
    )
    assert ended.verdict in (Ended.NO_QUORUM, Ended.UNKNOWN)
    cluster.down.clear()
    assert alter(cluster, outcome.electorate, None, node="n6").verdict is Verdict.CHANGED


@pytest.mark.parametrize(("asked", "verdict"), [(m.Prepare, Verdict.NO_QUORUM), (m.Accept, Verdict.UNKNOWN)])
def test_a_change_that_loses_its_quorum_says_whether_it_may_take_effect(
    asked: type[m.Message], verdict: Verdict
) -> None:
    cluster, record = founded(3, 4)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, asked):
            cluster.down.update({"n2", "n3"})

    cluster.on_ask = on_ask
    assert alter(cluster, record, roll(1, 2, 3, 4), timeout_s=8.0).verdict is verdict


def test_an_impatient_change_ends_when_serf_shows_too_few_alive() -> None:
    cluster, record = founded(3, 4)
    cluster.kill("n2", "n3")
    outcome = cluster.operations().change(record, roll(1, 2, 3, 4), node="n1", timeout_s=PATIENT_S)
    assert (outcome.verdict, outcome.silent) == (Verdict.NO_QUORUM, ("n2", "n3"))
    assert cluster.now_s < 5


def test_a_voter_of_another_polity_stops_a_change() -> None:
    cluster, record = founded(3, 6)
    cluster.enter(cluster.record_of(["n4", "n5", "n6"], polity=b"polity-2"), "n4", "n5", "n6")
    with pytest.raises(TwoPolities):
        alter(cluster, record, roll(1, 2, 3, 4))


def test_a_change_reports_its_result_although_another_polity_has_answered() -> None:
    cluster, record = founded(3, 6)
    others = {"n4", "n5", "n6"}
    cluster.enter(cluster.record_of(sorted(others), polity=b"polity-2"), *others)
    cluster.down = set(others)

    def wake_them_for_the_last_message(message: m.Query) -> None:
        chosen = [it for it in cluster.sent if isinstance(it, m.Offer | m.Delta) and it.chosen]
        cluster.down = set() if len(chosen) == 2 else others

    cluster.on_ask = wake_them_for_the_last_message
    with pytest.raises(TwoPolities) as caught:
        alter(cluster, record, record.current._replace(rule=QuorumPercentage(0.6, 1)))
    assert cluster.ledger("n1").me().epoch == 3
    assert caught.value.hint.startswith("changed nevertheless in the polity that was asked: electorate 3; ")


def test_more_roles_than_one_answer_can_list_are_all_carried_over() -> None:
    cluster, record = founded(3, 6)
    roles = [f"{'long name ' * 8}{number:03}" for number in range(40)]
    for role in roles:
        assert ask(cluster, record, Purpose.ELECT, "n1", role).verdict is Ended.WON
    began_s = cluster.now_s
    outcome = alter(cluster, record, roll(4, 5, 6), timeout_s=600.0)
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    assert cluster.now_s - began_s < 3.0, "several roles are carried over at once"
    cluster.kill("n1", "n2", "n3")
    for role in roles[::7]:
        assert holds(ask(cluster, outcome.electorate, Purpose.QUERY, "n4", role)) == ("n1", 1)


@pytest.mark.parametrize("seed", range(6))
def test_many_roles_are_carried_over_although_messages_are_lost(seed: int) -> None:
    cluster, record = founded(3, 6, seed=seed)
    roles = [f"role {number:02}" for number in range(30)]
    for role in roles:
        assert ask(cluster, record, Purpose.ELECT, "n1", role).verdict is Ended.WON
    cluster.faults = unreliable(0.2, 0.1, 0.2)
    outcome = alter(cluster, record, roll(4, 5, 6), timeout_s=600.0)
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    cluster.faults = ()
    cluster.kill("n1", "n2", "n3")
    for role in roles:
        assert holds(ask(cluster, outcome.electorate, Purpose.QUERY, "n4", role)) == ("n1", 1)


# What a voter accepts.


def accept_of(cluster: Cluster, record: Electorate, proposed: Electorate) -> m.Reply:
    """The answer of n1, which holds `proposed`, to an accept of it as the next record."""
    data = electorate_codec.encode_record(proposed)
    answers: list[m.Reply] = []

    def tamper(node: str, said: bytes) -> Iterable[tuple[str, bytes]]:
        if node == "n1":
            answers.append(codec.decode_reply(said))
        return []

    cluster.tamper = tamper
    for at, page in enumerate(pages := electorate_codec.pages(data)):
        cluster.network.ask(
            m.Offer(b"attempt!", electorate_codec.digest(data), at, len(pages), page, False), again=False
        )
    ballot = Ballot(9, b"attempt!")
    tenure = Tenure(record.epoch + 1, electorate_codec.digest(data).hex(), b"claim-01")
    cluster.network.ask(m.Accept(b"attempt!", record.polity, record.epoch, "", ballot, tenure), again=False)
    return answers[-1]


@pytest.mark.parametrize(
    "bend",
    [
        lambda r: r.joint_with(roll(4, 5, 6))._replace(rolls=(roll(1, 2), roll(4, 5, 6))),
        lambda r: r._replace(epoch=3),
        lambda r: r._replace(epoch=3, rolls=(roll(4, 5, 6),)),
        lambda r: r.joint_with(roll(4, 5, 6))._replace(epoch=4),
        lambda r: r.joint_with(roll(4, 5, 6))._replace(polity=b"polity-2"),
    ],
)
def test_a_voter_accepts_only_a_record_that_follows_its_own(
    bend: Callable[[Electorate], Electorate],
) -> None:
    lax = QuorumPercentage(0.5, 1)
    cluster, record = founded(3, 6)
    record = record._replace(rolls=(roll(1, 2, 3, rule=lax),))
    cluster.enter(record._replace(epoch=5))
    record = record._replace(epoch=5)
    good = accept_of(cluster, record, record.joint_with(roll(4, 5, 6)))
    assert isinstance(good, m.State)
    assert good.accepted.round == 9
    bent = bend(record._replace(epoch=1))
    bent = bent._replace(epoch=bent.epoch + 4)
    if bent.rolls[0] == roll(1, 2):
        bent = bent._replace(rolls=(roll(1, 2, rule=lax), bent.rolls[1]))
    refused = accept_of(cluster, record, bent)
    assert isinstance(refused, m.Refusal)
    assert refused.reason in (m.NO_RECORD, m.UNUSABLE)


def test_nobody_votes_in_the_fast_round_of_a_joint_epoch() -> None:
    cluster, record = founded(3, 6)
    joint = record.joint_with(roll(4, 5, 6))
    cluster.enter(joint)
    stand = m.Stand(
        b"attempt!",
        record.polity,
        2,
        ROLE,
        ZERO,
        VACANT,
        VACANT.filled_by("n1", b"claim-01"),
        Ballot(2, b"attempt!"),
    )
    said: list[m.Reply] = []
    cluster.tamper = lambda node, data: said.append(codec.decode_reply(data)) or []  # type: ignore[func-returns-value]
    cluster.network.ask(stand, again=False)
    assert len(said) == 6
    assert all(isinstance(reply, m.Refusal) and reply.reason == m.UNUSABLE for reply in said)
