"""Finds the marks of web pages, word processors and phones in a command line that could not be used."""

from collections.abc import Sequence

from polity_cli.consensus.names import TYPOGRAPHIC_QUOTES, invisible_in

_DASHES = tuple("\u2010\u2011\u2012\u2013\u2014\u2015\u2212")


def advice(words: Sequence[str]) -> str:
    """Return what to do about the first such mark, or ""."""
    for word in words:
        if word.startswith(_DASHES):
            return f"{word} begins with a typographic dash: write --{word.lstrip(''.join(('-', *_DASHES)))}"
        if invisible := invisible_in(word):
            return f"a word has {invisible}, as pasted from a page: type it anew"
        if {word[:1], word[-1:]} & {*TYPOGRAPHIC_QUOTES}:  # inside, an apostrophe may be meant
            return f"{word} has typographic quotes, which a shell does not know: write straight ones"
    return ""
