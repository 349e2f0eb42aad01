"""An election from cron has one winner, and its cost grows no faster than the cluster."""

import pytest

from polity_cli.core.client import records
from polity_cli.core.config.duration import TAKE_OVER_TIMEOUT_S
from polity_cli.core.election import take_over
from tests.proofs.simulation.cron_fleet import DEAD_HOLDER, HELD, SITUATIONS, message_budget, simulate
from tests.real.cluster.commands import NO, OK


def check(situation, size, **options):
    result = simulate(situation, size, **options)
    candidates = size - 1 if situation == DEAD_HOLDER else size
    assert result.exit_codes == {OK: 1, NO: candidates - 1}
    assert result.last_exit_s < TAKE_OVER_TIMEOUT_S
    assert candidates <= result.messages <= message_budget(size), "messages"
    assert result.queries <= (10 if situation == DEAD_HOLDER else 0), "queries"


@pytest.mark.parametrize("size", [10, 100, pytest.param(1000, marks=[pytest.mark.slow, pytest.mark.release])])
@pytest.mark.parametrize("situation", SITUATIONS)
def test_one_node_wins_and_all_others_lose_in_time(situation, size):
    check(situation, size)


@pytest.mark.parametrize("situation", SITUATIONS)
def test_voters_that_are_as_busy_as_with_a_thousand_nodes_cause_no_flood(situation):
    check(situation, 100, slowdown=10, spread_s=1)


def test_the_simulation_notices_candidates_that_take_no_turns(monkeypatch):
    monkeypatch.setattr(take_over, "turn_s", lambda *_: 0.0)
    with pytest.raises(AssertionError, match=r"^(messages|queries)"):
        check(DEAD_HOLDER, 30)


def test_a_command_does_not_look_for_spares_after_each_reply(monkeypatch):
    searches, spares_in = [], records.spares_in
    monkeypatch.setattr(records, "spares_in", lambda *arguments: searches.append(1) or spares_in(*arguments))
    simulate(HELD, 20)
    assert 20 <= len(searches) <= 5 * 20
