"""How a role's holder and term are printed."""

import pytest

from polity_cli.cli.common.results import sentence
from polity_cli.core.consensus.tenure import Tenure


@pytest.mark.parametrize(
    ("role", "shown"),
    [
        ("my job", "my job"),
        ("café", "café"),
        ("web\u200b", r"$'web\U0000200b'"),
        ("a\nb", r"$'a\U0000000ab'"),
    ],
)
def test_a_name_with_invisible_characters_is_shown_with_shell_escapes(role, shown):
    assert sentence(role, Tenure(3, "n1", b"")) == f"n1 holds {shown} (term 3)"
    assert sentence(role, Tenure(4, None, b"")) == f"{shown} is vacant (term 4)"
