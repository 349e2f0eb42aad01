"""Warns about a [roles.NAME] table that was probably meant for a role, but does not apply to it.

Otherwise its `only_if` would be skipped silently, and a node that is not eligible could win.
"""

import os
from collections.abc import Mapping

from polity_cli.core.config.environment import SYSTEM_CONFIG, user_config_path
from polity_cli.core.config.settings import Settings, load
from polity_cli.core.consensus.names import invisible_in
from polity_cli.errors import PolityError
from polity_cli.system.shell import shell_word


def table_warning(settings: Settings, role: str, environ: Mapping[str, str] = os.environ) -> str | None:
    """Return why a table that seems to be meant for `role` does not apply, or None if there is none."""
    if (table := settings.misspelt_table(role)) is not None:
        why = "it has an invisible character" if invisible_in(role) else "names are case-sensitive"
        return f"the [roles.{table}] table does not apply to {shell_word(role)}: {why}"
    # Root reads only the system's file.
    if settings.config == SYSTEM_CONFIG and not _has_only_if(settings, role):
        hidden = user_config_path(environ)
        if _file_has_only_if(hidden, role):
            return (
                f"the only_if for {shell_word(role)} in {hidden} does not apply, because polity reads "
                f"{SYSTEM_CONFIG} instead; move the table there, or set POLITY_CONFIG={shell_word(hidden)}"
            )
    return None


def _has_only_if(settings: Settings, role: str) -> bool:
    policy = settings.failover_of(role)
    return policy is not None and bool(policy.only_if)


def _file_has_only_if(path: str, role: str) -> bool:
    try:
        return os.path.isfile(path) and _has_only_if(load(config=path, environ={}), role)
    except PolityError:
        return False  # a file that is not in use must not make the command fail
