"""Explains a command line that failed because it was pasted from a web page, word processor or phone."""

from collections.abc import Sequence

from polity_cli.consensus.names import TYPOGRAPHIC_QUOTES, invisible_in

_DASHES = tuple("\u2010\u2011\u2012\u2013\u2014\u2015\u2212")


def typography_hint(args: Sequence[str]) -> str:
    """Return a hint about the first typographic dash or quote or invisible character, or "" for none."""
    for arg in args:
        if arg.startswith(_DASHES):
            return f"{arg} begins with a typographic dash: write --{arg.lstrip(''.join(('-', *_DASHES)))}"
        if invisible := invisible_in(arg):
            return f"an argument has {invisible}, probably pasted from a web page: type it by hand"
        if {arg[:1], arg[-1:]} & {*TYPOGRAPHIC_QUOTES}:  # in the middle of a word, it may be an apostrophe
            return f"{arg} has typographic quotes, which the shell does not recognize: use straight quotes"
    return ""
