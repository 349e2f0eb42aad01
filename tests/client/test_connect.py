"""Connections to the Serf agent that the settings name."""

from unittest.mock import MagicMock, Mock

import pytest

from polity_cli.client.connect import connect_to_serf, open_holder_session, open_session
from polity_cli.config.settings import Settings
from polity_cli.errors import LedgerError
from polity_cli.serf.client import SerfClient
from polity_cli.transport.direct import DirectNetwork
from tests.transport.test_direct import READ, Link, Serf

SETTINGS = Settings("127.0.0.1:1", "a token", "", "polity", None)


@pytest.fixture
def connect(monkeypatch):
    monkeypatch.setattr(SerfClient, "connect", MagicMock())
    return SerfClient.connect


@pytest.mark.parametrize(("limit_s", "connect_s", "call_s"), [(2.0, 2.0, 2.0), (60.0, 5.0, 10.0)])
def test_a_silent_agent_gets_the_time_limit_but_some_seconds_at_most(connect, limit_s, connect_s, call_s):
    connect_to_serf(SETTINGS, limit_s)
    connect.assert_called_once_with(
        "127.0.0.1:1", auth_key="a token", serf_user=None, connect_timeout_s=connect_s, timeout_s=call_s
    )


def test_the_connection_is_closed_if_the_session_cannot_be_opened(connect, monkeypatch):
    monkeypatch.setattr("polity_cli.client.connect.Session", Mock(side_effect=LedgerError("damaged")))
    with pytest.raises(LedgerError), open_session(SETTINGS):
        pass
    connect.return_value.__exit__.assert_called_once()


def test_a_holder_waits_less_for_serf_once_its_agent_is_back(connect, monkeypatch):
    link = Link()
    link.is_open = False
    network = DirectNetwork(link, Serf("n1"), reconnect=lambda: setattr(link, "is_open", True))
    monkeypatch.setattr("polity_cli.client.connect.is_agent_up", lambda *_: False)
    monkeypatch.setattr(
        "polity_cli.client.connect.Session", lambda *_, **__: MagicMock(voters=Mock(network=network))
    )
    with open_holder_session(SETTINGS, "n1", None, limit_s=0.8, fallback_limit_s=0.3, should_stop=bool):
        network.ask(READ, again=False)
    connect.return_value.__enter__.return_value.set_timeout.assert_called_once_with(0.3)


def test_a_holder_waits_less_for_serf_if_its_agent_starts_while_the_session_opens(connect, monkeypatch):
    network = DirectNetwork(Link(), Serf("n1"))
    monkeypatch.setattr("polity_cli.client.connect.is_agent_up", lambda *_: False)
    monkeypatch.setattr(
        "polity_cli.client.connect.Session", lambda *_, **__: MagicMock(voters=Mock(network=network))
    )
    with open_holder_session(SETTINGS, "n1", Mock(), limit_s=0.8, fallback_limit_s=0.3):
        connect.return_value.__enter__.return_value.set_timeout.assert_called_once_with(0.3)
