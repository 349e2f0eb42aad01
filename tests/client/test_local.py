"""What a node knows without asking other nodes."""

from types import SimpleNamespace
from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.client.local import (
    current_form,
    enrolled_nodes,
    known_history,
    known_tenure,
    node_name,
    open_ledger,
)
from polity_cli.consensus.names import composed, forms_of
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import SerfProtocolError, Unfit
from tests.simulator.calls import elect
from tests.simulator.cluster import founded
from tests.simulator.electorates import ROLE
from tests.simulator.faults import Drop, Only, Way
from tests.support.strategies import builds

names = st.text("aex \u00e9\u00df\u0301\u0323\u00c5\u1e9b\u4e2d", max_size=6)
tenures = builds(Tenure, st.integers(0, 3), st.sampled_from([None, "n1", "n2"]), st.just(b"a claim."))


@pytest.mark.parametrize(("name", "error"), [("", SerfProtocolError), ("n" * 200, Unfit)])
def test_a_node_needs_a_name_that_a_ledger_can_have(name, error):
    with pytest.raises(error):
        node_name(SimpleNamespace(stats=lambda: {"agent": {"name": name}}))


def test_no_ledger_is_made_for_a_node_without_one(tmp_path):
    with pytest.raises(Unfit, match="n1 has no ledger"):
        open_ledger(str(tmp_path), "polity", "n1")
    assert list(tmp_path.iterdir()) == []


def test_a_fast_vote_names_no_holder_until_it_is_announced():
    cluster, record = founded(3)
    cluster.faults = [Only(Way.NEWS, Drop(1.0))]
    elect(cluster, record, "n1", hint=True)
    ledger = cluster.ledger("n2")
    assert (known_tenure(ledger, ROLE).holder, known_history(ledger, ROLE, limit=9)) == (None, [])
    cluster.send_query("n2", cluster.news[0])
    assert known_tenure(ledger, ROLE).holder == known_history(ledger, ROLE, limit=9)[0].holder == "n1"


@given(
    names,
    st.lists(tenures, min_size=2, max_size=2),
    st.dictionaries(names, tenures),
    st.sampled_from([None, "n1"]),
)
def test_all_forms_of_a_name_mean_the_same_role(name, own, others, holder):
    forms = [normalize(form, f"{name}é") for form in ("NFC", "NFD")]
    stored = dict(zip(reversed(forms), own, strict=True)) | others
    (alike,) = {tuple(forms_of(form, stored)) for form in forms}
    assert set(alike) == {form for form in stored if composed(form) == composed(forms[0])}
    found = current_form({form: stored[form] for form in alike}, holder=holder)
    used = [form for form in alike if stored[form].term]
    held = [
        form for form in used if stored[form].holder is not None and holder in (None, stored[form].holder)
    ]
    assert found in (held or used or [None])
    if forms[0] in (held or used):
        assert found == forms[0], "the composed one"


def test_the_enrolled_nodes_are_known_only_to_a_node_that_has_entered_a_record(simulated):
    simulated(3, 4)
    assert [enrolled_nodes("", node) for node in ("n1", "n4")] == [{"n1", "n2", "n3"}, None]
