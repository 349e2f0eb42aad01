"""Command lines as web pages, word processors and phones write them."""

import pytest

from polity_cli.cli.guesses import typography_hint


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["who", "backup", "—json"], "—json begins with a typographic dash: write --json"),
        (["run", "backup", "\u2013-wait"], "\u2013-wait begins with a typographic dash: write --wait"),
        (["elect", "--reason", "“nightly", "run”"], "“nightly has typographic quotes"),
        (["who\u00a0backup"], "an argument has U+00A0 (no-break space), probably pasted from a web page"),
        (["elect", "l\u2019heure", "--reason", "it's 'mine'", "-v", ""], ""),
    ],
)
def test_the_hint_names_the_character(words, expected):
    assert typography_hint(words).startswith(expected)
    assert bool(typography_hint(words)) == bool(expected)
