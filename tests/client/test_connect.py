"""Connections to the Serf agent that the settings name."""

from unittest.mock import MagicMock, Mock

import pytest

from polity_cli.client.connect import connect_to_agent, open_session
from polity_cli.config.settings import Settings
from polity_cli.errors import LedgerError
from polity_cli.serf.client import SerfClient

SETTINGS = Settings("127.0.0.1:1", "a token", "", "polity", None)


@pytest.fixture
def connect(monkeypatch):
    monkeypatch.setattr(SerfClient, "connect", MagicMock())
    return SerfClient.connect


@pytest.mark.parametrize(("limit_s", "connect_s", "call_s"), [(2.0, 2.0, 2.0), (60.0, 5.0, 10.0)])
def test_a_silent_agent_gets_the_time_limit_but_some_seconds_at_most(connect, limit_s, connect_s, call_s):
    connect_to_agent(SETTINGS, limit_s)
    connect.assert_called_once_with(
        "127.0.0.1:1", auth_key="a token", connect_timeout_s=connect_s, timeout_s=call_s
    )


def test_the_connection_is_closed_if_the_session_cannot_be_opened(connect, monkeypatch):
    monkeypatch.setattr("polity_cli.client.connect.Session", Mock(side_effect=LedgerError("damaged")))
    with pytest.raises(LedgerError), open_session(SETTINGS):
        pass
    connect.return_value.__exit__.assert_called_once()
