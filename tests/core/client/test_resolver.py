"""How a typed name is resolved to a role."""

from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.client.resolver import Resolver, current_form
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.errors import BadInput
from tests.support.strategies import builds

HELD = Tenure(1, "n1", b"a claim.")

names = st.text("aex\u00e9\u00df\u0301\u0323\u00c5\u1e9b\u4e2d", max_size=6)
tenures = builds(Tenure, st.integers(0, 3), st.sampled_from([None, "n1", "n2"]), st.just(b"a claim."))


def resolver_of(stored, asked):
    """A resolver that notes its questions in `asked`: a name for a tenure, and `*` for the list."""
    return Resolver(
        lambda: asked.append("*") or stored, lambda name: asked.append(name) or stored.get(name, VACANT)
    )


@given(
    names,
    st.lists(tenures, min_size=2, max_size=2),
    st.dictionaries(names, tenures),
    st.sampled_from([None, "n1"]),
)
def test_all_forms_of_a_name_mean_the_same_role(name, own, others, holder):
    forms = [normalize(form, f"{name}é") for form in ("NFC", "NFD")]
    stored = dict(zip(reversed(forms), own, strict=True)) | others
    resolver = resolver_of(stored, [])
    (found,) = {current_form(form, resolver.held_forms(form), holder=holder) for form in forms}
    used = [form for form in stored if composed(form) == forms[0] and stored[form].term]
    held = [form for form in used if stored[form].holder and holder in (None, stored[form].holder)]
    assert found in (held or used or [forms[0]])
    if forms[0] in (held or used):
        assert found == forms[0], "the composed one"


@pytest.mark.parametrize(
    ("typed", "name", "questions"),
    [
        ("db", "db", ["db"]),
        ("cafe\u0301", "caf\u00e9", ["*", "caf\u00e9"]),
        ("web", "web\u200b", ["web", "*", "web\u200b", "web\u200b"]),
        ("new\u200b", "new\u200b", ["*", "new\u200b"]),
    ],
)
def test_existing_roles_are_looked_up_only_for_ambiguous_names(typed, name, questions):
    asked = []
    resolver = resolver_of(dict.fromkeys(["db", "db\u200b", "caf\u00e9", "web\u200b"], HELD), asked)
    assert (resolver.meant(resolver.name_of(typed))[0], asked) == (name, questions)


def test_a_name_resolves_to_a_lookalike_only_if_exactly_one_is_in_use():
    stored = {"a\u00a0b": VACANT, "a\u2009b": HELD}
    assert resolver_of(stored, []).meant("a b") == ("a\u2009b", HELD)
    with pytest.raises(BadInput, match="2 roles look like a b"):
        resolver_of(dict.fromkeys(stored, HELD), []).meant("a b")
