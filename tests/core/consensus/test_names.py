"""Names that can be typed in several forms."""

from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.names import (
    as_seen,
    composed,
    invisible_in,
    known_as,
    look_alikes,
    starts_of,
)
from polity_cli.core.consensus.tenure import check_visible
from polity_cli.errors import BadInput

names = st.text("aex \u00e9\u00df\u0301\u0323\u00c5\u1e9b\u4e2d", max_size=6)
FORMS = ("NFC", "NFD")
BLANKS = "\u00a0\u2009\u2028\u2029\u202f\u3000"
PASTED = f"{BLANKS}\u00ad\u061c\u200b\u200e\u200f\u2011\u202a\u202e\u2060\u2066\u2069\ufeff"


@given(names)
def test_equivalent_unicode_names_have_the_same_composed_form_and_lookup_prefixes(name):
    forms = [name, *(normalize(form, name) for form in FORMS)]
    assert {composed(form) for form in forms} == {composed(name)}
    starts = starts_of(name)
    assert {tuple(starts_of(form)) for form in forms} == {tuple(starts)}
    for form in forms:
        begins = any(form.startswith(start) and form[len(start) :] > "\x7f" for start in starts)
        assert begins != composed(name).isascii()


def test_a_node_name_matches_in_another_unicode_form_or_case_unless_it_is_ambiguous():
    known = ["n1", "db-café", "N2", "n2"]
    typed = ["n1", "N1", "DB\u2011cafe\u0301", "n2", "N2", "n3"]
    assert [known_as(node, known) for node in typed] == ["n1", "n1", "db-café", "n2", "N2", "n3"]
    assert known_as("Ab", ["ab", "AB"]) == "Ab", "it may be either"


def test_lookup_prefixes_extend_to_the_first_non_ascii_character():
    typed = ("café", "cafe\u0301", "Übung", "中文", "x\u0301")
    assert [starts_of(name) for name in typed] == [["caf", "cafe"]] * 2 + [["", "U"], [""], ["x"]]


@given(st.text("aé中 -", max_size=4), st.sampled_from(PASTED), st.text("aé中 -", max_size=4))
def test_an_invisible_character_is_rejected_and_identified_in_the_error(before, pasted, after):
    assert invisible_in(before + after) is None
    assert f"U+{ord(pasted):04X} (" in invisible_in(before + pasted + after)
    with pytest.raises(BadInput, match="is invisible or looks like another") as caught:
        check_visible(before + pasted + after, "role name")
    assert str(caught.value).isascii()


@given(names, st.sampled_from(PASTED), names, st.sampled_from(FORMS))
def test_a_pasted_name_is_found_by_its_visible_form(before, pasted, after, form):
    stored = normalize(form, before + pasted + after)
    typed = as_seen(stored)
    assert invisible_in(typed) is None
    assert as_seen(typed) == composed(typed) == typed
    assert look_alikes(normalize("NFD", typed), [typed, stored, f"{stored}x"]) == [stored]


def test_the_visible_form_of_a_name_has_plain_spaces_and_hyphens():
    pasted = ["web\u200b", "my\u00a0job", "nightly\u2011job", "\ufeffcafe\u200b\u0301", "a\u200b\u200db"]
    assert [as_seen(name) for name in pasted] == ["web", "my job", "nightly-job", "café", "ab"]


def test_joiner_characters_are_allowed_in_some_scripts_and_in_emoji():
    assert invisible_in("\u0645\u06cc\u200c\u062e \U0001f469\u200d\U0001f4bb") is None
    assert invisible_in("web\u200d") == "U+200D (zero width joiner)"
