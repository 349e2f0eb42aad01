"""Defines error hints with two wordings: one for command-line options, and one for library arguments."""


class Hint(str):
    """A hint for the command line, with an alternative wording for library users in `for_library`.

    Concatenate with `+`, which preserves both wordings. An f-string keeps only the command-line one.
    """

    for_library: str

    def __new__(cls, text: str, *, for_library: str = "") -> "Hint":
        hint = super().__new__(cls, text)
        hint.for_library = for_library or text
        return hint

    def __add__(self, other: str) -> "Hint":
        return Hint(f"{self}{other}", for_library=self.for_library + library_text(other))

    def __radd__(self, other: str) -> "Hint":
        return Hint(f"{other}{self}", for_library=library_text(other) + self.for_library)


def library_text(text: str) -> str:
    return text.for_library if isinstance(text, Hint) else text


WAIT_LONGER = Hint("wait longer with --timeout", for_library="increase timeout_s")
