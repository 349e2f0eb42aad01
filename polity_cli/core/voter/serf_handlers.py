"""Defines the Serf event handlers that start the hook."""

import os
import shlex

from polity_cli.core.config.serf_handler import handler_command
from polity_cli.core.config.settings import Settings
from polity_cli.core.voter.departures import query_name

WITHOUT_ROLES = f"POLITY_CONFIG={os.devnull} "
"""The command prefix for a handler that reads no configuration.

The default file may list the roles of another namespace.
"""
_MEMBER_EVENTS = "member-join,member-failed,member-leave,member-reap"


def event_handlers(settings: Settings) -> list[str]:
    """Return the entries for Serf's setting `event_handlers`. Raises BadConfiguration."""
    query_handler = event_handler = handler_command(settings)
    if settings.roles and settings.config:
        # Only the event handler reads the [roles.NAME] tables. POLITY_CONFIG would exclude the system's file.
        name, path = "POLITY_CONFIG", os.path.abspath(settings.config)
        if len(settings.config_files) > 1:
            name, path = "XDG_CONFIG_HOME", os.path.dirname(os.path.dirname(path))
        event_handler = f"{name}={shlex.quote(path)} {query_handler}"
    return [
        f"query:{settings.namespace}={query_handler}",
        f"user:{settings.namespace}={event_handler}",
        f"{_MEMBER_EVENTS},query:{query_name(settings.namespace)}={event_handler}"
        if settings.roles
        else member_handler(settings),
    ]


def member_handler(settings: Settings) -> str:
    """Return the entry that records departures, and reconnects to absent voters."""
    events = f"member-join,member-failed,member-leave,query:{query_name(settings.namespace)}"
    return f"{events}={WITHOUT_ROLES}{handler_command(settings)}"


def is_hook_handler(handler: str, namespace: str) -> bool:
    """Return whether an entry of `event_handlers` starts the hook of this namespace."""
    return "polity-hook" in handler and f"POLITY_NAMESPACE={namespace} " in handler
