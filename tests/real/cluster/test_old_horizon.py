"""A cluster in which an earlier version has deleted forgotten roles is upgraded node by node."""

from __future__ import annotations

import pytest

from tests.real.cluster.commands import ask, ok
from tests.support.releases import ROOT, WITH_HORIZONS, export, install


def forget(node, role):
    """Use a role and forget it. Returns the term in which it was held."""
    term = ok(ask(node, "elect", role)).data["term"]
    ok(ask(node, "recall", role))
    ok(ask(node, "forget", role))
    return term


@pytest.mark.release
def test_no_forgotten_term_repeats_while_old_and_new_versions_change_the_voters(cluster, tmp_path):
    if not export(WITH_HORIZONS, tmp_path):
        pytest.skip(f"there is no commit {WITH_HORIZONS} in this checkout")
    nodes = n1, n2, n3 = cluster(3, voters="agent").nodes
    for node in nodes:
        install(node, tmp_path)
    ok(ask(n1, "found", "--expect", "3", "--min-votes", "2", "--wait"))
    terms = []
    for step, (upgraded, coordinator) in enumerate([(None, n1), (n1, n1), (n2, n3), (n3, n2)]):
        if upgraded:
            install(upgraded, ROOT)
        terms.append(forget(n2, "customer"))
        ok(ask(coordinator, "voters", "rule", "--min-votes", str(3 - step % 2)))
        assert ok(ask(n1, "roles")).data["roles"] == []
    terms.append(forget(n3, "customer"))
    # An old coordinator skips two terms for its horizon, and a new one skips none.
    assert terms == [1, 7, 11, 17, 21]
    assert forget(n1, "new") == 17, "the last horizon stays"
