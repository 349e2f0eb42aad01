"""Which voters check one another."""

from collections import Counter

import pytest

from polity_cli.core.membership.voter_watch import watched_by


@pytest.mark.parametrize(("size", "observers"), [(5, 4), (36, 8)])
def test_every_voter_has_several_observers_but_not_dozens(size, observers):
    voters = {f"n{number}" for number in range(size)}
    watched = Counter(other for node in voters for other in watched_by(node, voters - {node}))
    assert watched == dict.fromkeys(voters, observers)
