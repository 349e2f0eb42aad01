"""Warns about a [roles.NAME] table that was probably meant for a role, but does not apply to it.

Otherwise its `only_if` would be skipped silently, and a node that is not eligible could win.
"""

from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.names import invisible_in
from polity_cli.system.shell import shell_word


def table_warning(settings: Settings, role: str) -> str | None:
    """Return why a table that seems to be meant for `role` does not apply, or None if there is none."""
    if (table := settings.misspelt_table(role)) is not None:
        why = "it has an invisible character" if invisible_in(role) else "names are case-sensitive"
        return f"the [roles.{table}] table does not apply to {shell_word(role)}: {why}"
    return None
