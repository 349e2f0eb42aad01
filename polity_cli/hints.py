"""Hints that differ between a command, which has options, and a program, which has arguments."""


class Hint(str):
    """A hint in the words of the commands. `for_library` is the same hint for a program.

    Extend it with `+`, which keeps both texts. An f-string keeps only that of the commands.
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
