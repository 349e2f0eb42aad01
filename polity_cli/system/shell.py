"""Quotes role and node names for the commands that hints suggest.

Any user can choose these names, and root may paste the commands, so a name must never be interpreted as shell
code or as an option. The protocol rules use this module, so it does no I/O.
"""

from collections.abc import Iterable

_PLAIN = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:@+,")
_HYPHENS = frozenset("\u2010\u2011")
"""The hyphens of word processors are printable, but look like the keyboard's."""


def shell_word(*names: str) -> str:
    """Format names as the last arguments of a command, with quotes and a leading `--` where necessary."""
    words = " ".join(map(_quoted, names))
    return f"-- {words}" if any(name.startswith("-") for name in names) else words


def shell_option(option: str, name: str) -> str:
    """Format an option with a name as its value."""
    return f"{option}{'=' if name.startswith('-') else ' '}{_quoted(name)}"


def shell_line(words: Iterable[str]) -> str:
    """Quote and join the arguments of a command, so that a shell splits them the same way again."""
    return " ".join(word if _PLAIN.issuperset(word) and word else _quoted(word) for word in words)


def unquoted(text: str) -> str:
    """Strip surrounding whitespace, then one pair of surrounding quotes."""
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] == text[-1] and text[0] in "\"'"
    return text[1:-1] if is_quoted else text


def _is_visible(text: str) -> bool:
    return text.isprintable() and _HYPHENS.isdisjoint(text)


def _quoted(name: str) -> str:
    if name and all(c.isalnum() or c in "-_./" for c in name):
        return name
    if _is_visible(name):
        return "'" + name.replace("'", "'\\''") + "'"
    return f"$'{''.join(map(_escaped, name))}'"


def _escaped(char: str) -> str:
    """Escape a character for use within bash's $'...'."""
    if _is_visible(char) and char not in "'\\":
        return char
    if "\udc80" <= char <= "\udcff":  # Python's stand-in for a byte that is not UTF-8
        return f"\\x{ord(char) - 0xDC00:02x}"
    return f"\\U{ord(char):08x}"
