"""Checks whether polity's fallback to Serf would start the user's event handlers."""

from collections.abc import Iterator

from polity_cli.doctor.finding import WARN, Finding
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import SerfConfig
from polity_cli.serf.handlers import FILTER_ADVICE, describe_unfiltered, parse_handlers


def check_handlers(serf: SerfClient, config: SerfConfig) -> Iterator[Finding]:
    """Warn about unfiltered handlers. Serf's statistics omit those that a reload has added."""
    configured = parse_handlers(config.entries("event_handlers")) if config.command else {}
    if text := describe_unfiltered({**configured, **serf.stats().get("event_handlers", {})}):
        yield Finding("handlers", WARN, text, FILTER_ADVICE)
