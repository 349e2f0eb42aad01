"""Tenures as text."""

import pytest

from polity_cli.cli.common.results import sentence
from polity_cli.consensus.tenure import Tenure


@pytest.mark.parametrize(
    ("role", "shown"),
    [
        ("my job", "my job"),
        ("café", "café"),
        ("web\u200b", r"$'web\U0000200b'"),
        ("a\nb", r"$'a\U0000000ab'"),
    ],
)
def test_a_name_that_people_cannot_see_is_shown_as_a_shell_takes_it(role, shown):
    assert sentence(role, Tenure(3, "n1", b"")) == f"n1 holds {shown} (term 3)"
    assert sentence(role, Tenure(4, None, b"")) == f"{shown} is vacant (term 4)"
