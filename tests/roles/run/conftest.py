"""The fixtures that the tests of this folder share."""

import signal
from collections.abc import Iterator

import pytest

from polity_cli.roles.run.process import watchdog_link
from polity_cli.roles.run.process.terminal import FORWARDED_SIGNALS
from polity_cli.system.signals import SUSPEND_SIGNALS
from tests.roles.run.process.watchdogs import callers_group as callers_group
from tests.roles.run.process.watchdogs import start as start


@pytest.fixture(autouse=True)
def has_terminal(request, monkeypatch):
    """Decides whether runners see a terminal, however the tests were started. By default they do not."""
    group = 1 if getattr(request, "param", False) else None
    monkeypatch.setattr(watchdog_link, "foreground_group", lambda: group)


@pytest.fixture(autouse=True)
def _log_all_levels(caplog):
    caplog.set_level("INFO", "polity")


@pytest.fixture(autouse=True)
def _signals() -> Iterator[None]:
    """Restores what the runner changes for good, as its process has nothing else to do."""
    numbers = (*FORWARDED_SIGNALS, *SUSPEND_SIGNALS)
    before = [signal.getsignal(number) for number in numbers]
    yield
    for number, handler in zip(numbers, before, strict=True):
        signal.signal(number, handler)
