"""Opens connections to the Serf agent that the settings name, and sessions on them."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.serf.client import SerfClient


def connect_to_agent(settings: Settings, limit_s: float = 10.0) -> SerfClient:
    """Connect to the Serf agent. `limit_s` limits this and each later call, to 5 and 10 seconds at most."""
    return SerfClient.connect(
        settings.rpc_addr,
        auth_key=settings.rpc_auth,
        connect_timeout_s=min(5.0, limit_s),
        timeout_s=min(10.0, limit_s),
    )


@contextmanager
def open_session(settings: Settings, limit_s: float = 10.0, **options: Any) -> Iterator[Session]:
    """Open a session for a `with` block, on a connection of its own. `options` are those of `Session`."""
    with (
        connect_to_agent(settings, limit_s) as serf,
        Session(serf, namespace=settings.namespace, state_dir=settings.state_dir, **options) as session,
    ):
        yield session
