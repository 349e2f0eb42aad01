"""Reconnecting keeps the invariants RJ1 to RJ4 of `reconnects.py`."""

from math import inf

import pytest

from polity_cli.core.membership import rejoin
from tests.proofs.simulation.reconnects import SEEDS, simulate

BUGS = {
    "never replays": ("RJ1", "Rejoiner._should_replay", lambda *_: False),
    "replays only to listed members": (
        "RJ1",
        "Rejoiner._should_replay",
        lambda _, addresses, view: len(view.members) > len(view.alive),
    ),
    "replays in company": (
        "RJ2",
        "Rejoiner._should_replay",
        lambda self, addresses, view: self._has_met_quorum or len(view.members) > 1,
    ),
    "races the node's own join": ("RJ2", "OWN_JOIN_S", 0),
    "races a forgotten voter": (
        "RJ2",
        "Rejoiner._addresses_left_to_serf",
        lambda self, view: {self._book[m.name] for m in view.members if view.has_quorum},
    ),
    "waits for a voter that Serf has never listed": (
        "RJ4",
        "Rejoiner._addresses_left_to_serf",
        lambda self, view: set(self._book.values()) if view.has_quorum else set(),
    ),
    "waits forever": ("RJ3", "OWN_JOIN_S", inf),
}


@pytest.mark.parametrize("seed", SEEDS)
def test_nodes_meet_again_without_losing_or_repeating_events(seed, tmp_path):
    simulate(seed, tmp_path)


@pytest.mark.parametrize(("invariant", "name", "value"), BUGS.values(), ids=BUGS)
def test_an_injected_bug_is_found(invariant, name, value, monkeypatch, tmp_path):
    def search():
        for seed in SEEDS:
            simulate(seed, tmp_path)

    monkeypatch.setattr(f"{rejoin.__name__}.{name}", value)
    with pytest.raises(AssertionError, match=invariant):
        search()
