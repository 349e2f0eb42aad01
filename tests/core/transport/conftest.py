"""The fixtures that the tests of this folder share."""

import pytest


@pytest.fixture
def fast(monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.server._POLL_EVERY_S", 0.05)
