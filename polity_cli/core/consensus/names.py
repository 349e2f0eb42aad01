"""Normalises names that can be typed in several Unicode forms.

Linux keyboards produce `é` as one character (the composed form, NFC), and file names copied from a Mac have
two characters. A ledger may have both forms as two roles, whose histories cannot be merged. So a role keeps
the form under which nodes have held it, and new roles get the composed form.

If nodes have held two forms of one name, elections use only one form. A holder of the other form keeps the
role until it releases the role, and nobody is elected meanwhile.

New names must have no invisible characters. An existing role that has such a character is found by its
visible spelling, as long as no role is in use under exactly that spelling (`client/resolver.py`).
"""

from collections.abc import Collection, Iterable
from unicodedata import category, name, normalize

_JOINERS = "\u200c\u200d"
"""Zero-width joiners. Some scripts and emoji need them, but they join nothing in ASCII."""
TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb"
"""The quotes of word processors and phones, and of French and German."""
_QUOTES = "\"'" + TYPOGRAPHIC_QUOTES
_HYPHENS = "\u2010\u2011"
"""Hyphens of word processors, which look exactly like the keyboard's hyphen."""
PLAIN_CHARACTERS = (
    " -~\u00a1-\u00ac\u00ae-\u02ff\u1e00-\u1eff"  # Latin
    "\u0386\u0388-\u0482\u048a-\u058f\u10a0-\u10ff"  # Greek, Cyrillic, Armenian, Georgian
    "\u05d0-\u05f4\u0620-\u064a\u0660-\u066f\u0671-\u06d3\u06f0-\u06ff"  # Hebrew, Arabic
    "\u0900-\u093b\u093d-\u094c\u0e01-\u0e37\u0e3f-\u0e47\u0e4c-\u0e5b"  # Devanagari, Thai
    "\u3001-\u3029\u3041-\u3096\u309b-\u9fff\uac00-\ud7a3\uff01-\uffee"  # Chinese, Japanese, Korean
    "\u2012-\u2027\u20a0-\u20bf\u2116\U0001f000-\U0001faff"  # punctuation, currencies, emoji
)
"""Ranges of common characters. A name that has only these is never irregular (`is_irregular`)."""
IRREGULAR_ONLY = "\x02"
"""Requests only the irregular names, as the `after` of a `ListRoles`. A voter may list others too."""


def composed(name: str) -> str:
    """Return the name in its composed form."""
    return normalize("NFC", name)


def is_irregular(name: str) -> bool:
    """Return whether a name is not composed, or has an invisible character.

    No new role gets such a name, so there are few. Only they can be another form of a name, or look like it.
    """
    return name != composed(name) or invisible_in(name) is not None


def known_as(node: str, known: Collection[str]) -> str:
    """Return the `known` node that `node` means, despite invisible characters or a different case."""
    alike = [name for name in known if as_seen(name).lower() == as_seen(node).lower()]
    return alike[0] if node not in known and len(alike) == 1 else node


def starts_of(name: str) -> list[str]:
    """Return up to two ASCII prefixes by which all forms of a name can be found.

    Each form starts with one of the prefixes, followed by a character outside ASCII. An ASCII name has no
    other form, and gets no prefixes.
    """
    name = composed(name)
    if name.isascii():
        return []
    start = name[: next(place for place, character in enumerate(name) if not character.isascii())]
    letter = normalize("NFD", name[len(start) :])[0]  # such as the `e` of `é`
    return [start, start + letter] if letter.isascii() else [start]


def forms_of(name: str, stored: Iterable[str]) -> list[str]:
    """Return the forms of `name` among the `stored` names, the composed form first."""
    forms = [form for form in stored if composed(form) == composed(name)]
    return sorted(forms, key=lambda form: (form != composed(name), form))


def invisible_in(name: str) -> str | None:
    """Describe the first character that is invisible or looks like a plain space or hyphen.

    Returns a text such as `U+200B (zero width space)`, or None if there is no such character.
    """
    if name.isascii() or (name.isprintable() and not any(hyphen in name for hyphen in _HYPHENS)):
        return None
    invisible = (
        character
        for before, character in zip(f" {name}", name, strict=False)
        if _typed_for(character, before) is not None
    )
    return next(map(described, invisible), None)


def as_seen(name: str) -> str:
    """Return the name as a reader would type it: no invisible characters, and plain spaces and hyphens."""
    if name.isascii():
        return name
    seen = ""
    for character in name:
        typed = _typed_for(character, seen[-1:])
        seen += character if typed is None else typed
    return composed(seen.strip())


def is_quoted(text: str) -> bool:
    """Return whether the text is enclosed in straight or typographic quotes."""
    return len(text) > 1 and text[0] in _QUOTES and text[-1] in _QUOTES


def look_alikes(name: str, stored: Iterable[str]) -> list[str]:
    """Return the `stored` names that differ from `name`, but look the same."""
    typed = composed(name)
    return [other for other in stored if not other.isascii() and as_seen(other) == typed != composed(other)]


def _typed_for(character: str, before: str) -> str | None:
    """Return what people type for an invisible or deceptive character, and None for any other character."""
    if character in _HYPHENS:
        return "-"
    kind = category(character)
    if kind in ("Zs", "Zl", "Zp") and character != " ":
        return " "
    return "" if kind == "Cf" and (character not in _JOINERS or before.isascii()) else None


def described(character: str) -> str:
    """Return a character's code point and name, such as `U+00AD (soft hyphen)`."""
    return f"U+{ord(character):04X} ({name(character, 'unnamed').lower()})"
