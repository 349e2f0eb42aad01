"""Opens connections to the Serf agent that the settings name, and sessions on them."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from polity_cli.client.local import node_name
from polity_cli.client.session import Session
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.electorate import Electorate
from polity_cli.errors import BadConfiguration, SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.transport.access import AgentAddress, token_of
from polity_cli.transport.direct import DirectNetwork, is_served

_TOKEN_LIMIT_S = 0.25
"""Short, because a holder may be waiting. The next attempt reads the token again."""


def connect_to_serf(settings: Settings, limit_s: float = 10.0) -> SerfClient:
    """Connect to the Serf agent. `limit_s` limits this and each later call, to 5 and 10 seconds at most."""
    return SerfClient.connect(
        settings.rpc_addr,
        auth_key=settings.rpc_auth,
        serf_user=settings.rpc_user,
        connect_timeout_s=min(5.0, limit_s),
        timeout_s=min(10.0, limit_s),
    )


def check_reload(old: Settings, new: Settings, process: str, limit_s: float = 10.0) -> None:
    """Raise a PolityError if new settings would move a `process` to another voter, or cannot reach Serf."""
    for key in ("state_dir", "namespace"):
        if getattr(old, key) != getattr(new, key):
            raise BadConfiguration(
                f"another {key} makes this node another voter", hint=f"if you want that, restart {process}"
            )
    if (old.rpc_addr, old.rpc_auth, old.rpc_user) != (new.rpc_addr, new.rpc_auth, new.rpc_user):
        with connect_to_serf(new, limit_s) as serf:
            node_name(serf)


@contextmanager
def open_session(settings: Settings, limit_s: float = 10.0, **options: Any) -> Iterator[Session]:
    """Open a session for a `with` block, on a connection of its own. `options` are those of `Session`."""
    with (
        connect_to_serf(settings, limit_s) as serf,
        Session(serf, namespace=settings.namespace, state_dir=settings.state_dir, **options) as session,
    ):
        yield session


@contextmanager
def open_holder_session(
    settings: Settings,
    node: str,
    electorate: Electorate | None,
    *,
    limit_s: float,
    fallback_limit_s: float,
    **options: Any,
) -> Iterator[Session]:
    """Like `open_session`, but the session does without Serf for as long as `polity agent` runs on `node`.

    Serf is then only the fallback, and gets `fallback_limit_s` for each call.
    """
    has_agent = electorate is not None and is_agent_up(settings, node)
    with ExitStack() as stack:
        try:
            serf = stack.enter_context(connect_to_serf(settings, fallback_limit_s if has_agent else limit_s))
        except SerfError:
            if not has_agent:
                raise
            serf = SerfClient(settings.rpc_addr)  # not connected, so each call fails at once
        session = Session(
            serf,
            namespace=settings.namespace,
            state_dir=settings.state_dir,
            node=node,
            electorate=electorate,
            **options,
        )
        if isinstance(network := session.voters.network, DirectNetwork):
            network.on_reconnect = partial(serf.set_timeout, fallback_limit_s)
            if network.has_agent and electorate is not None:  # the agent may have started since the check
                serf.set_timeout(fallback_limit_s)
        yield stack.enter_context(session)


def is_agent_up(settings: Settings, node: str) -> bool:
    """Whether `polity agent` listens on this node, and this user may use it."""
    return is_served(agent_address(settings, node))


def agent_address(settings: Settings, node: str) -> AgentAddress:
    """The address of this node's `polity agent`. It connects to Serf whenever it needs the agent's token."""

    def read_token() -> str:
        with connect_to_serf(settings, _TOKEN_LIMIT_S) as serf:
            return token_of(serf.members(), settings.namespace, node)

    path = file_of(settings.state_dir, settings.namespace, node, "socket")
    return AgentAddress(path, settings.rpc_addr, read_token)
