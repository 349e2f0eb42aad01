"""Defines messages and hints whose wording depends on who shows them: a command, or the library."""

from typing import override

LOCATION_VARIABLES = {
    "rpc_addr": "SERF_RPC_ADDR",
    "rpc_auth_file": "POLITY_RPC_AUTH_FILE",
    "state_dir": "POLITY_STATE_DIR",
    "namespace": "POLITY_NAMESPACE",
    "config": "POLITY_CONFIG",
}
"""The environment variable for each option that selects a cluster."""


class Hint(str):
    """A message or hint for the command line, together with its other wordings.

    The library shows `for_library`, and a command that lacks `option` shows `without_option`. Concatenate
    with `+`, which preserves all wordings. An f-string keeps only the first.
    """

    for_library: str
    option: str
    without_option: str

    def __new__(cls, text: str, *, for_library: str = "", option: str = "", without_option: str = "") -> Hint:
        self = super().__new__(cls, text)
        self.for_library = for_library or text
        self.option = option
        self.without_option = without_option or text
        return self

    @override
    def __add__(self, other: str) -> Hint:
        end = other if isinstance(other, Hint) else Hint(other)
        return Hint(
            f"{self}{end}",
            for_library=self.for_library + end.for_library,
            option=self.option or end.option,
            without_option=self.without_option + end.without_option,
        )

    def __radd__(self, other: str) -> Hint:
        return Hint(other) + self


def option_or_variable(start: str, option: str, *, for_library: str = "") -> Hint:
    """Return a hint such as "set --rpc-addr or SERF_RPC_ADDR", in which `start` is "set"."""
    variable = LOCATION_VARIABLES[option]
    text = f"{start} --{option.replace('_', '-')} or {variable}"
    return Hint(text, for_library=for_library, option=option, without_option=f"{start} {variable}")


def text_of(error: BaseException) -> str:
    """Return an error's message. Unlike `str`, this preserves all its wordings."""
    return error.args[0] if error.args and isinstance(error.args[0], Hint) else str(error)


def library_text(text: str) -> str:
    return text.for_library if isinstance(text, Hint) else text


ANOTHER_RUN = Hint("another `polity run`", for_library="another block or run")
ITS_COMMAND = Hint("its command", for_library="its work")
WAIT_LONGER = Hint("wait longer with --timeout", for_library="increase timeout_s")
