"""Sessions on the nodes of a real cluster."""

import os
from contextlib import AbstractContextManager
from pathlib import Path

from polity_cli.core.client.client import open_session
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.devcluster import DevNode

_NAMESPACE = "/proc/thread-self/ns/net"
_REAL_NETWORK = os.readlink(_NAMESPACE)


def session_on(node: DevNode, state_dir: Path | None = None) -> AbstractContextManager[Session]:
    """A session on a client of its own. With another `state_dir`, it finds neither ledger nor agent."""
    is_apart = node.rpc_addr.startswith("127.") or os.readlink(_NAMESPACE) != _REAL_NETWORK
    assert is_apart, "this address may be of a real host: use `cluster.outside()`"
    folder = str(state_dir or node.state_dir)
    return open_session(Settings(node.rpc_addr, node.settings.rpc_auth, folder, "polity", None))
