"""The history checker accepts good histories, and rejects bad ones for the right reason."""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import event, given
from hypothesis import strategies as st

from polity_cli.core.consensus.operation import Purpose, Verdict
from tests.proofs.checkers.history import check_roles, order_of
from tests.proofs.checkers.operation import Effect, Operation, Undecided, Violation
from tests.proofs.checkers.random_histories import has_an_order, random_history


def elect(
    node: str,
    started: float,
    ended: float,
    verdict: Verdict,
    term: int | None = None,
    holder: str | None = None,
) -> Operation:
    holder = node if verdict in (Verdict.WON, Verdict.HELD) and holder is None else holder
    name = f"E{started:g}"
    return Operation(name, "leader", Purpose.ELECT, node, started, ended, verdict, term, holder)


def recall(
    started: float,
    ended: float,
    verdict: Verdict,
    term: int | None = None,
    previous: str | None = None,
    *,
    holder: str | None = None,
    if_holder: str | None = None,
    if_term: int | None = None,
) -> Operation:
    name = f"R{started:g}"
    result = Operation(name, "leader", Purpose.RECALL, "op", started, ended, verdict, term, holder, previous)
    return result._replace(guard_holder=if_holder, guard_term=if_term)


def transfer(to, started, ended, verdict, term=None, previous=None, *, holder=None, if_term=None):
    holder = to if verdict in (Verdict.TRANSFERRED, Verdict.HELD) and holder is None else holder
    operation = recall(started, ended, verdict, term, previous, holder=holder, if_term=if_term)
    return operation._replace(name=f"T{started:g}", purpose=Purpose.TRANSFER, to=to)


def query(started: float, ended: float, term: int, holder: str | None = None) -> Operation:
    name = f"Q{started:g}"
    return Operation(name, "leader", Purpose.QUERY, "op", started, ended, Verdict.ANSWER, term, holder)


WON, HELD, LOST, UNKNOWN = Verdict.WON, Verdict.HELD, Verdict.LOST, Verdict.UNKNOWN
TRANSFERRED = Verdict.TRANSFERRED
RECALLED, VACANT, GUARD, NO_QUORUM = Verdict.RECALLED, Verdict.VACANT, Verdict.GUARD, Verdict.NO_QUORUM

ONE = elect("a", 1, 2, WON, 1)
TWO = recall(3, 4, RECALLED, 2, "a")
THREE = elect("b", 5, 6, WON, 3)

GOOD = {
    "nothing at all": [],
    "one after the other": [ONE, TWO, THREE, query(7, 8, 3, "b")],
    "the later start wins": [elect("a", 2, 3, WON, 1), elect("b", 1, 4, LOST, 1, "a")],
    "an answer from before, returned after": [elect("a", 1, 3, WON, 1), query(2, 4, 0)],
    "answers from both sides of an effect": [elect("a", 1, 9, WON, 1), query(2, 3, 0), query(4, 5, 1, "a")],
    "an unknown election happened long after its end": [
        elect("a", 1, 2, UNKNOWN),
        query(5, 6, 0),
        query(7, 8, 1, "a"),
    ],
    "an unknown election never happened": [elect("a", 1, 2, UNKNOWN), elect("b", 3, 4, WON, 1)],
    "an unknown recall made way for a win": [ONE, recall(3, 4, UNKNOWN), THREE],
    "unknown operations that no answer shows": [
        elect("a", 1, 2, UNKNOWN),
        recall(1, 2, UNKNOWN, if_holder="a"),
        elect("b", 5, 6, WON, 3),
    ],
    "the unknown recall whose guard fits": [
        ONE,
        recall(2, 3, UNKNOWN, if_term=3),
        recall(2.5, 3, UNKNOWN, if_term=1),
        recall(7, 8, UNKNOWN),
        THREE,
        query(9, 10, 4),
    ],
    "no quorum and nothing happened": [elect("a", 1, 2, NO_QUORUM), query(3, 4, 0)],
    "an unknown query": [ONE, query(3, 4, 9, "z")._replace(verdict=UNKNOWN)],
    "a guard refuses": [ONE, recall(3, 4, GUARD, 1, holder="a", if_holder="b")],
    "a recall of a role that was never filled": [recall(1, 2, VACANT, 0)],
    "a transfer": [
        ONE,
        transfer("b", 3, 4, TRANSFERRED, 3, "a"),
        query(5, 6, 3, "b"),
        recall(7, 8, RECALLED, 4, "b"),
    ],
    "a transfer to the present holder": [ONE, transfer("a", 3, 4, HELD, 1, if_term=7)],
    "a transfer of a vacant role": [transfer("a", 3, 4, VACANT, 0)],
    "a transfer's guard refuses": [ONE, transfer("b", 3, 4, GUARD, 1, holder="a", if_term=3)],
    "an unknown transfer that looks like a recall and an election": [
        ONE,
        transfer("b", 3, 4, UNKNOWN),
        query(5, 6, 3, "b"),
    ],
    "an unknown transfer before one that is known": [
        ONE,
        transfer("b", 3, 4, UNKNOWN),
        transfer("c", 5, 6, TRANSFERRED, 5, "b"),
    ],
    "an unknown transfer, and an unknown recall behind it": [
        ONE,
        recall(2.5, 4, UNKNOWN, if_holder="b"),
        transfer("b", 3, 4, UNKNOWN),
        query(5, 6, 4),
    ],
}

BAD: dict[str, tuple[list[Operation], str]] = {
    "a transfer that a query saw half done": (
        [ONE, transfer("b", 3, 6, TRANSFERRED, 3, "a"), query(3, 7, 2)],
        "saw the role vacant in the middle",
    ),
    "a transfer and a recall of one term": (
        [ONE, transfer("b", 3, 6, TRANSFERRED, 3, "a"), recall(3, 7, RECALLED, 2, "a")],
        "term 2 was made twice",
    ),
    "a transfer and an election into one term": (
        [ONE, transfer("b", 3, 6, TRANSFERRED, 3, "a"), elect("b", 3, 7, WON, 3)],
        "term 3 was made twice",
    ),
    "transferred to another node": (
        [ONE, transfer("b", 3, 6, TRANSFERRED, 3, "a", holder="c")],
        "but to another node",
    ),
    "transferred from its new holder": (
        [ONE, transfer("a", 3, 6, TRANSFERRED, 3, "a")],
        "not from another node",
    ),
    "transferred against its guard": (
        [ONE, transfer("b", 3, 6, TRANSFERRED, 3, "a", if_term=3)],
        "transferred against its guard",
    ),
    "transferred from a node that never held the role": (
        [ONE, transfer("b", 3, 6, TRANSFERRED, 3, "c")],
        "two holders of term 1",
    ),
    "a transfer's guard refuses the present holder": (
        [ONE, transfer("a", 3, 4, GUARD, 1, holder="a", if_term=3)],
        "to the present holder",
    ),
    "an unknown transfer that a query saw half done": (
        [ONE, transfer("b", 3, 4, UNKNOWN), query(5, 6, 2), query(7, 8, 3, "b")],
        "no operation made term 2, vacant",
    ),
    "an unknown transfer to another node": (
        [ONE, transfer("c", 3, 4, UNKNOWN), query(7, 8, 3, "b")],
        "no operation made term 2, vacant",
    ),
    "an unknown transfer that began too late": (
        [ONE, query(2, 3, 3, "b"), transfer("b", 4, 5, UNKNOWN)],
        "began too late",
    ),
    "two winners of one term": (
        [elect("a", 1, 3, WON, 1), elect("b", 2, 4, WON, 1)],
        "two holders of term 1",
    ),
    "one node wins one term twice": ([ONE, elect("a", 3, 4, WON, 1)], "term 1 was made twice"),
    "two recalls of one term": ([ONE, TWO, recall(3.5, 5, RECALLED, 2, "a")], "term 2 was made twice"),
    "lost to a vacancy": ([elect("a", 1, 2, LOST, 0)], "the role is vacant"),
    "lost to itself": ([elect("a", 1, 2, LOST, 1, "a")], "lost, but to itself"),
    "won for another node": ([elect("a", 1, 2, WON, 1, "b")], "another node holds the role"),
    "a query answers the old holder after a recall returned": (
        [ONE, TWO, query(5, 6, 1, "a")],
        "the term falls: R3",
    ),
    "lost to the old holder after a recall returned": (
        [ONE, TWO, elect("b", 5, 6, LOST, 1, "a")],
        "the term falls: R3",
    ),
    "answers go back": (
        [elect("a", 1, 9, WON, 1), query(2, 3, 1, "a"), query(4, 5, 0)],
        "the term falls: Q2",
    ),
    "an answer older than what returned before": ([ONE, query(3, 4, 0)], "the term falls: E1"),
    "won in a term that was over": ([ONE, TWO, elect("b", 5, 6, WON, 1, "b")], "two holders of term 1"),
    "a later win of an earlier term": (
        [elect("a", 5, 6, WON, 1), recall(1, 2, RECALLED, 2, "a")],
        "the term falls: R1",
    ),
    "held by another": ([ONE, elect("b", 3, 4, HELD, 1, "a")], "held, but by another node"),
    "held, but another node won that term": ([ONE, elect("b", 3, 4, HELD, 1)], "two holders of term 1"),
    "a recall that took effect twice": (
        [ONE, recall(3, 4, UNKNOWN), THREE, query(7, 8, 4)],
        "no operation made term 4, vacant.*took effect before: R3",
    ),
    "an election that took effect twice": (
        [elect("a", 1, 2, UNKNOWN), recall(3, 4, RECALLED, 2, "a"), query(5, 6, 3, "a")],
        "no operation made term 3, a.*took effect before: E1",
    ),
    "no quorum, but it took effect": (
        [elect("a", 1, 2, NO_QUORUM), query(3, 4, 1, "a")],
        "no operation made term 1, a.*E1.*reported that it has no effect",
    ),
    "a recall without a quorum took effect": (
        [ONE, recall(3, 4, NO_QUORUM), query(5, 6, 2)],
        "R3.*reported that it has no effect",
    ),
    "it happened before it began": (
        [query(1, 2, 1, "a"), elect("a", 3, 4, UNKNOWN)],
        "no operation made term 1.*E3.*began too late",
    ),
    "a holder that was never a candidate": (
        [elect("a", 1, 2, UNKNOWN), query(3, 4, 1, "b")],
        "no operation .* fits",
    ),
    "a win without the term before": ([ONE, THREE], "no operation made term 2, vacant.*E5"),
    "a guard refuses the holder it names": (
        [ONE, recall(3, 4, GUARD, 1, holder="a", if_holder="a")],
        "refuses a holder that matches",
    ),
    "a guard refuses without any": (
        [ONE, recall(3, 4, GUARD, 1, holder="a")],
        "refuses a holder that matches",
    ),
    "a guard judges a vacancy": ([recall(1, 2, GUARD, 0, if_term=1)], "refuses a vacant role"),
    "a guard names a term that is over": (
        [ONE, TWO, recall(5, 6, GUARD, 1, holder="a", if_holder="b")],
        "the term falls: R3",
    ),
    "recalled against its guard": (
        [ONE, recall(3, 4, RECALLED, 2, "a", if_holder="b")],
        "recalled against its guard",
    ),
    "recalled in another term than its guard": (
        [ONE, TWO, THREE, recall(7, 8, RECALLED, 4, "b", if_term=1)],
        "recalled against its guard",
    ),
    "an unknown recall whose guard does not fit made way": (
        [ONE, recall(3, 4, UNKNOWN, if_holder="b"), THREE],
        "no operation made term 2.*no operation .* fits",
    ),
    "vacant although held": ([ONE, recall(3, 4, VACANT, 0)], "the term falls: E1"),
    "vacant and held in one": ([ONE, recall(3, 4, VACANT, 1, holder="a")], "yet it has a holder"),
    "vacant in a term that is held": ([ONE, recall(3, 4, VACANT, 1)], "odd terms have a holder"),
    "another previous holder": ([ONE, recall(3, 4, RECALLED, 2, "b")], "two holders of term 1"),
    "no previous holder": ([ONE, recall(3, 4, RECALLED, 2)], "recalled, but no holder"),
    "recalled, and still held": ([ONE, recall(3, 4, RECALLED, 3, "a", holder="b")], "not vacant"),
    "a role that begins with a holder": ([query(1, 2, 0, "a")], "odd terms have a holder"),
    "an answer without a term": ([query(1, 2, 0)._replace(term=None)], "without a term"),
    "an outcome of another command": ([elect("a", 1, 2, RECALLED, 0)], "cannot end like this"),
    "over before it began": ([elect("a", 2, 1, WON, 1)], "ended before it began"),
}


@pytest.mark.parametrize("name", GOOD)
def test_a_good_history_is_linearizable(name):
    order = order_of(GOOD[name])
    assert {o for o in GOOD[name] if o.reports} <= set(order) <= set(GOOD[name])
    assert not [o for o in order if o.verdict is NO_QUORUM]


@pytest.mark.parametrize("name", BAD)
def test_the_checker_reports_the_violation_in_an_invalid_history(name):
    history, reason = BAD[name]
    with pytest.raises(Violation, match=reason):
        order_of(history)
    with pytest.raises(Violation, match=reason):
        order_of(history[::-1])


def test_the_checker_finds_the_expected_order_of_operations():
    names = {name: [o.name for o in order_of(history)] for name, history in GOOD.items()}
    assert names["the later start wins"] == ["E2", "E1"]
    assert names["an answer from before, returned after"] == ["Q2", "E1"]
    assert names["an unknown election never happened"] == ["E3"]
    assert names["unknown operations that no answer shows"] == ["E1", "R1", "E5"]
    assert names["the unknown recall whose guard fits"] == ["E1", "R2.5", "E5", "R2", "Q9"]


def test_claim_ids_distinguish_two_operations_of_the_same_node():
    first, second = ONE._replace(claim=b"1", reported_claim=b"1"), query(3, 4, 1, "a")
    assert order_of([first, second._replace(reported_claim=b"1")])
    with pytest.raises(Violation, match="two tenures of term 1"):
        order_of([first, second._replace(reported_claim=b"2")])
    unknown = elect("a", 1, 2, UNKNOWN)._replace(claim=b"1")
    assert order_of([unknown, second._replace(reported_claim=b"1")])
    with pytest.raises(Violation, match=r"no operation .* fits"):
        order_of([unknown, second._replace(reported_claim=b"2")])


def test_each_role_is_checked_separately():
    other = ONE._replace(role="backup", node="b", holder="b")
    orders = check_roles([ONE, other, TWO])
    assert {role: [o.name for o in order] for role, order in orders.items()} == {
        "leader": ["E1", "R3"],
        "backup": ["E1"],
    }
    with pytest.raises(Violation) as refused:
        check_roles([ONE, TWO, other, query(5, 6, 0)._replace(role="backup")])
    assert refused.value.__notes__ == ["role 'backup', 2 operations"]


def test_a_search_that_times_out_does_not_pass():
    history = GOOD["unknown operations that no answer shows"]
    assert order_of(history, steps=2)
    with pytest.raises(Undecided):
        order_of(history, steps=1)
    with pytest.raises(Undecided):
        check_roles(history, steps=1)
    assert not issubclass(Undecided, Violation)


SEEDS = st.integers(0, 2**32)


@given(SEEDS, st.booleans())
def test_any_history_of_a_single_server_is_accepted(seed, claims):
    rng = Random(seed)
    history = random_history(
        rng, count=rng.randrange(60), clients=rng.randrange(1, 11), unknown=0.1, claims=claims
    )
    order = order_of(history)
    result = [operation for operation in order if operation.reports]
    assert [o.term for o in result] == sorted(o.term or 0 for o in result)
    for before, after in pairwise(result):
        assert before.started < after.ended


@given(SEEDS, st.booleans())
def test_one_changed_answer_is_refused_where_every_operation_is_known(seed, claims):
    rng = Random(seed)
    history = random_history(rng, count=20, clients=4, unknown=0, claims=claims)
    at = rng.randrange(len(history))
    operation = history[at]
    assert operation.term is not None
    changes = [operation._replace(term=operation.term + 2)]
    if operation.effect is Effect.NO:
        # An answer from the future: its term has no maker, or a maker that began too late.
        changes = [operation._replace(term=1001, holder="n9"), operation._replace(term=1000, holder=None)]
    elif operation.term > 2:
        changes.append(operation._replace(term=operation.term - 2))
    if operation.holder is not None:
        changes.append(operation._replace(holder="n9"))
    if operation.previous_holder is not None:
        changes.append(operation._replace(previous_holder="n9"))
    history[at] = rng.choice(changes)
    with pytest.raises(Violation):
        order_of(history)


@given(SEEDS, st.booleans())
def test_the_checker_agrees_with_an_exhaustive_search(seed, claims):
    rng = Random(seed)
    history = random_history(
        rng, count=rng.randrange(2, 9), clients=rng.randrange(1, 4), unknown=0.15, claims=claims
    )
    for _ in range(rng.randrange(3)):
        at = rng.randrange(len(history))
        history[at] = _disturbed(rng, history, at)
    expected = has_an_order(history)
    event(f"has an order: {expected}")
    assert accepts(history) == expected, "\n".join(map(str, history))


def accepts(history: list[Operation]) -> bool:
    try:
        order_of(history)
    except Violation:
        return False
    return True


def _disturbed(rng: Random, history: list[Operation], at: int) -> Operation:
    """An operation with something about it changed, so that it may or may not fit the others any more."""
    operation, other = history[at], rng.choice(history)
    shift = rng.choice((-1, 1)) * rng.random() * 3
    changes = [
        operation._replace(started=operation.started + shift, ended=operation.ended + shift),
        operation._replace(verdict=rng.choice((UNKNOWN, NO_QUORUM))),
        operation._replace(guard_holder=rng.choice((None, "n0", "n1"))),
    ]
    if operation.term is not None and other.term is not None:
        changes.append(operation._replace(term=other.term, holder=other.holder))
        changes.append(operation._replace(term=max(0, operation.term + rng.choice((-2, 2)))))
    changed = rng.choice(changes)
    guards = changed.purpose in (Purpose.RECALL, Purpose.TRANSFER)
    return changed if guards else changed._replace(guard_holder=None)


def test_thousands_of_operations_of_ten_clients_can_be_checked():
    history = random_history(Random(1), count=5000, clients=10, unknown=0.01, claims=False)
    unknown = [o for o in history if o.effect is Effect.UNKNOWN]
    assert len(unknown) > 30
    assert len(order_of(history)) >= sum(o.reports for o in history)
    late = max(history, key=lambda o: o.started)
    with pytest.raises(Violation, match="the term falls"):
        order_of([*history, query(late.ended + 1, late.ended + 2, 0)])
