"""Names of roles and nodes in the commands that hints suggest.

Other users choose these names, and root pastes the commands. So a name must become neither code nor an
option.
"""

from polity_cli.consensus.names import invisible_in


def shell_word(*names: str) -> str:
    """The names as the last arguments of a command: quoted if necessary, and after `--` if necessary."""
    words = " ".join(map(_quoted, names))
    return f"-- {words}" if any(name.startswith("-") for name in names) else words


def shell_option(option: str, name: str) -> str:
    """An option with a name as its value."""
    return f"{option}{'=' if name.startswith('-') else ' '}{_quoted(name)}"


def _quoted(name: str) -> str:
    if all(c.isalnum() or c in "-_./" for c in name):
        return name
    if name.isprintable() and invisible_in(name) is None:
        return "'" + name.replace("'", "'\\''") + "'"
    visible = (
        c if c.isprintable() and c not in "'\\" and invisible_in(c) is None else f"\\U{ord(c):08x}"
        for c in name
    )
    return f"$'{''.join(visible)}'"
