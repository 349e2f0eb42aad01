"""Two nodes never say at the same time that they hold a role, however long messages and readings take."""

import random

import pytest

from polity_cli.core.consensus.tenure import VACANT
from polity_cli.monitoring.http import holding
from polity_cli.monitoring.http.holding import holds, updated

NODES = ("n1", "n2")
ENDS_S = 20.0
TICKS = 20
"""For each second, the moments at which the nodes are asked."""


def tenures(rng):
    """The decided tenures of a role, each with the time of its decision."""
    now_s, chain = 0.0, [(0.0, VACANT)]
    while now_s < ENDS_S:
        now_s += rng.choice([0.05, 0.5, rng.uniform(0, 8)])
        last, claim = chain[-1][1], rng.randbytes(8)
        if last.is_vacant:
            new = last.filled_by(rng.choice(NODES), claim)
        else:
            new = rng.choice([last.emptied(claim), last.transferred(rng.choice(NODES), claim)])
        chain.append((now_s, new))
    return chain


def yes_ticks(rng, node, chain):
    """The ticks at which a node says that it holds the role.

    Its clock is wrong, its readings take long or fail, and each shows what was decided at some instant of it.
    """
    rate, start = rng.uniform(0.9, 1.1), rng.uniform(0, 1000)
    ticks, reading, now_s = set(), None, rng.uniform(0, 1)
    while now_s < ENDS_S:
        ends_s = now_s + rng.choice([0.005, rng.uniform(0, 2)])
        at_s = rng.uniform(now_s, ends_s)
        tenure = [new for decided_s, new in chain if decided_s <= at_s][-1]
        reading = updated(reading, tenure, start + now_s * rate, start + ends_s * rate)
        now_s = ends_s + rng.choice([0.1, 0.75, rng.uniform(0, 6)])
        # From its end on, this reading counts instead of the one before, and longer than it is valid.
        ticks = {tick for tick in ticks if tick < ends_s * TICKS}
        if tenure.holder == node:
            later = range(int(ends_s * TICKS) + 1, int((ends_s + 8) * TICKS))
            ticks |= {tick for tick in later if holds(node, reading, start + tick / TICKS * rate)}
    return ticks


def overlaps(seed):
    rng = random.Random(seed)
    chain = tenures(rng)
    first, second = (yes_ticks(rng, node, chain) for node in NODES)
    return bool(first & second)


def test_two_nodes_never_report_holding_a_role_at_the_same_time():
    assert [seed for seed in range(500) if overlaps(seed)] == []


@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("WAIT_S", 0.0),
        ("WAIT_S", 1.5),
        ("VALID_S", 4.0),
        ("_is_same", lambda before, now: before.holder == now.holder),
        ("_fills", lambda before, now: now.term <= before.term + 2),
    ],
)
def test_the_checker_detects_a_weakened_rule(monkeypatch, name, bug):
    monkeypatch.setattr(holding, name, bug)
    assert any(overlaps(seed) for seed in range(500))


def test_holders_do_report_holding_their_role():
    rng = random.Random(1)
    ticks = yes_ticks(rng, "n1", [(0.0, VACANT), (0.5, VACANT.filled_by("n1", b"claim---"))])
    assert len(ticks) > 5 * TICKS


def test_a_role_that_was_seen_vacant_is_held_at_once():
    vacancy = VACANT.filled_by("n2", b"claim--1").emptied(b"claim--2")
    reading = updated(updated(None, vacancy, 10.0, 10.1), vacancy.filled_by("n1", b"claim--3"), 20.0, 20.1)
    assert holds("n1", reading, 20.1)
    assert not holds("n2", reading, 20.1)
    assert not holds("n1", reading, 22.0)
