"""Defines what depends on how the agent was started. `detach.py` has the variant for the background."""

from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.presence import bind_presence, serve_presence


class AgentLaunch:
    """A start in the foreground, by a person or a process manager."""

    keeps_leave = False
    """Whether a `polity leave` stays in effect."""
    log: str | None = None
    """The log file. Other commands recognise a detached agent by it."""

    def show_presence(self, settings: Settings, is_stopping: Callable[[], bool]) -> None:
        """Let `polity agent --detach` find this agent cheaply. The agent also runs if that fails."""
        with suppress(OSError):
            if listener := bind_presence(settings):
                serve_presence(listener, None, is_stopping)

    def on_started(self) -> None:
        """Note that the agent has passed its checks, or has to wait for Serf or the disk. May be repeated."""
