"""Finds out who can use this node's Serf agent, and whether it would keep a new encryption key.

Serf's RPC shows neither, so the answers come from its files. A node is *open* if its Serf agent has no RPC
token: every local user can then control the whole cluster.
"""

import os
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.config.agent_target import target_at
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.errors import BadInput, SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import SerfConfig, read_serf_config
from polity_cli.serf.member_status import MemberStatus

KEYRING_TOPIC = "keyring"
NODE_FILE = "polity-node.json"
"""The file that only `polity init` and `polity join` write in Serf's configuration directory."""
NO_TOKEN_FILE = "polity-no-token"
"""The file beside it that records --allow-no-token. Serf ignores it, as its name does not end in .json."""
_SERF_LIMIT_S = 2.0
"""The timeout for calls to Serf, during which the agent answers no other question that reads the disk."""


def setup_directory(settings: Settings, config: SerfConfig) -> str:
    """Return the configuration directory of the Serf agent in `settings`, or "" if it is unknown.

    If Serf's process is hidden, `config` has the machine's default files, which may belong to another agent.
    """
    with suppress(BadInput):
        configured = target_at(settings.namespace, config.text("rpc_addr") or DEFAULT_RPC_ADDR)
        if config.uid is not None or configured == target_at(settings.namespace, settings.rpc_addr):
            return config.directory
    return ""


def needs_token(settings: Settings, directory: str) -> bool:
    """Return whether `polity init` or `polity join` has set up an open node that nobody has accepted.

    Serf rejects every token unless it requires one, so the settings of a working client are proof.
    """
    if settings.rpc_auth or not directory:
        return False
    is_set_up = os.path.exists(os.path.join(directory, NODE_FILE))
    return is_set_up and not os.path.exists(os.path.join(directory, NO_TOKEN_FILE))


class KeyringState(NamedTuple):
    """What a node knows that matters for a key rotation. The defaults mean that it knows nothing."""

    is_open: bool = False
    has_fixed_key: bool = False
    """Whether Serf has an `encrypt_key`. It then confirms a new key, but forgets it at a restart."""
    path: str = ""
    """Serf's `keyring_file`, if the node can see it."""
    written_ns: int = 0
    """That file's modification time."""
    down: tuple[str, ...] = ()
    """The members that this node's Serf does not show alive. A Serf agent forgets them when it restarts."""

    @property
    def is_known(self) -> bool:
        return self.has_fixed_key or bool(self.path)

    @staticmethod
    def of(body: Body) -> KeyringState:
        """Parse an agent's answer. An invalid one counts as knowing nothing."""
        match [body.get(name) for name in KeyringState._fields]:
            case bool(is_open), bool(has_fixed_key), str(path), int(written_ns), list(down):
                return KeyringState(is_open, has_fixed_key, path, written_ns, tuple(map(str, down)))
        return KeyringState()


def inspect_keyring(settings: Settings, serf: SerfClient, node: str) -> KeyringState:
    """Return the state of the local Serf agent. Raises SerfError."""
    down = tuple(member.name for member in serf.members() if member.status != MemberStatus.ALIVE)
    state = KeyringState(is_open=not settings.rpc_auth, down=down)
    config = read_serf_config(settings.rpc_addr)
    if config.uid is None and config.text("node_name") != node:  # the files may be another agent's
        return state
    if config.source_of("encrypt_key"):
        return state._replace(has_fixed_key=True)
    path = config.text("keyring_file")
    with suppress(OSError):
        return state._replace(path=path, written_ns=os.stat(path).st_mtime_ns)
    return state


class SerfSetupReporter:
    """Provides these facts in `polity agent`."""

    def __init__(self, client: Client, node: str) -> None:
        self._client = client
        self._node = node
        self._directory: str | None = None
        self.topics = {KEYRING_TOPIC: Topic(self._answer, reads_disk=True, is_shared=True)}

    def needs_token(self) -> bool:
        """Return the value for the node's report. This reads the disk."""
        settings = self._client.settings
        if settings.rpc_auth:
            return False
        if self._directory is None:  # searching for Serf's process is too slow for every report
            self._directory = setup_directory(settings, read_serf_config(settings.rpc_addr))
        return needs_token(settings, self._directory)

    def _answer(self, request: Body) -> Body:
        settings = self._client.settings
        with suppress(SerfError), connect_to_serf(settings, _SERF_LIMIT_S) as serf:
            return inspect_keyring(settings, serf, self._node)._asdict()
        return {}
