"""One form for names that can be typed in several.

Linux keyboards give `é` as one character (the composed form, NFC), and file names copied from a Mac as two.
Earlier versions took these for two roles. So a role keeps the form under which nodes have held it, and the
composed form is used for new ones.

If nodes have held two forms of one name, elections are for one form only. A holder of the other one keeps the
role until it gives it back, and nobody is elected meanwhile. Nodes of earlier versions elect for each form.

New names have no invisible characters. A role that has one is found by what people see, as long as no role is
in use under exactly that name (`client/role_names.py`).
"""

from collections.abc import Collection, Iterable
from unicodedata import category, name, normalize

_JOINERS = "\u200c\u200d"
"""They join letters in some scripts, and parts of emoji, but nothing in ASCII."""
TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb"
"""Those of word processors and phones, and those of French and German."""
_QUOTES = "\"'" + TYPOGRAPHIC_QUOTES
_HYPHENS = "\u2010\u2011"
"""Word processors write them, and nobody can tell them from the one on the keyboard."""


def composed(name: str) -> str:
    """Return the name in its composed form."""
    if name.isascii():
        return name

    return normalize("NFC", name)


def known_as(node: str, known: Collection[str]) -> str:
    """Return the `known` node that is meant, although its name was pasted, or typed in another case."""
    alike = [name for name in known if as_seen(name).lower() == as_seen(node).lower()]
    return alike[0] if node not in known and len(alike) == 1 else node


def starts_of(name: str) -> list[str]:
    """Return up to two texts in ASCII. Each form of the name begins with one of them, and goes on beyond
    ASCII. A name in ASCII has no other form, and so none."""
    name = composed(name)
    if name.isascii():
        return []
    start = name[: next(place for place, character in enumerate(name) if not character.isascii())]
    letter = normalize("NFD", name[len(start) :])[0]  # as of the `e` in `é`
    return [start, start + letter] if letter.isascii() else [start]


def forms_of(name: str, stored: Iterable[str]) -> list[str]:
    """Return the forms of a name among these, the composed one first."""
    forms = [form for form in stored if composed(form) == composed(name)]
    return sorted(forms, key=lambda form: (form != composed(name), form))


def invisible_in(name: str) -> str | None:
    """Return the first character that a reader cannot see, or takes for a plain blank or hyphen, else None.

    It is described as in `U+200B (zero width space)`.
    """
    if name.isascii():
        return None
    found = (
        character
        for before, character in zip(f" {name}", name, strict=False)
        if _typed_for(character, before) is not None
    )
    return next(map(described, found), None)


def as_seen(name: str) -> str:
    """Return what people type who see this name: no invisible characters, and plain blanks and hyphens."""
    if name.isascii():
        return name
    seen = ""
    for character in name:
        typed = _typed_for(character, seen[-1:])
        seen += character if typed is None else typed
    return composed(seen.strip())


def is_quoted(text: str) -> bool:
    """Whether a text stands in quotes, straight or typographic ones."""
    return len(text) > 1 and text[0] in _QUOTES and text[-1] in _QUOTES


def look_alikes(name: str, stored: Iterable[str]) -> list[str]:
    """Return the names among these that are different from `name`, but look the same."""
    typed = composed(name)
    return [other for other in stored if not other.isascii() and as_seen(other) == typed != composed(other)]


def _typed_for(character: str, before: str) -> str | None:
    """Return what people type for an invisible or deceptive character, and None for every other one."""
    if character in _HYPHENS:
        return "-"
    kind = category(character)
    if kind in ("Zs", "Zl", "Zp") and character != " ":
        return " "
    return "" if kind == "Cf" and (character not in _JOINERS or before.isascii()) else None


def described(character: str) -> str:
    """Return a character's number and name, as `U+00AD (soft hyphen)`."""
    return f"U+{ord(character):04X} ({name(character, 'unnamed').lower()})"
