"""Opens a client's external resources: the Serf agent, the local `polity agent`, and the local ledger."""

import errno
import os
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

from polity_cli.core.client.local import node_name
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport import agent_link, direct, questions
from polity_cli.core.transport.access import AgentAddress, token_of
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.core.transport.news import News
from polity_cli.core.voter.ledger import BUSY_TIMEOUT_S, Ledger, ledger_path
from polity_cli.core.voter.schema import UnreadableLedger, ledger_error
from polity_cli.errors import BadConfiguration
from polity_cli.serf.client import SerfClient
from polity_cli.serf.listener import hinting_at_rpc_user
from polity_cli.system import disks, uwsgi
from polity_cli.system.clock import Deadline
from polity_cli.system.threads import start_thread
lazy from polity_cli.system import systemd

SERF_LIMIT_S = 10.0
"""The timeout of a call to Serf.

Serf answers within milliseconds, but a starved machine may not run it for seconds.
"""
_TOKEN_LIMIT_S = 0.25
"""The timeout for reading the token.

It is short because a holder may be waiting, and the next attempt reads the token again.
"""


def connect_to_serf(settings: Settings, limit_s: float = SERF_LIMIT_S) -> SerfClient:
    """Connect to the Serf agent.

    `limit_s` is the timeout, which is capped at 5 seconds for connecting and at 10 seconds for each later
    call.
    """
    return open_client(SerfClient, settings, limit_s)


def open_client[C: SerfClient](kind: type[C], settings: Settings, limit_s: float = SERF_LIMIT_S) -> C:
    """Like `connect_to_serf`, but for any subclass of `SerfClient`."""
    with hinting_at_rpc_user():
        return kind.connect(
            settings.rpc_addr,
            auth_key=settings.rpc_auth,
            serf_user=settings.rpc_user,
            connect_timeout_s=min(SERF_LIMIT_S / 2, limit_s),
            timeout_s=min(SERF_LIMIT_S, limit_s),
        )


def check_reload(old: Settings, new: Settings, process: str, limit_s: float = SERF_LIMIT_S) -> None:
    """Raise PolityError if the new settings change the voter identity, or cannot reach Serf."""
    for key in ("state_dir", "namespace"):
        if getattr(old, key) != getattr(new, key):
            raise BadConfiguration(
                f"{key} cannot be changed by a reload, because that would give this node a new voter "
                "identity",
                hint=f"to apply this change, restart {process}",
            )
    if destination(old) != destination(new):
        with connect_to_serf(new, limit_s) as serf:
            node_name(serf)


def destination(settings: Settings) -> tuple[str | None, ...]:
    """Return the settings on which a connection depends."""
    return settings.rpc_addr, settings.rpc_auth, settings.rpc_user, settings.state_dir, settings.namespace


def is_agent_up(settings: Settings, node: str) -> bool:
    """Return whether `polity agent` listens on this node, and this user may use it."""
    return agent_link.is_served(Dialer().agent(settings, node))


class OwnLedger:
    """Keeps the local ledger open. The voter may create the file later, and an operator may replace it."""

    def __init__(self, path: str, node: str, busy_timeout_s: float) -> None:
        self._path = path
        self._node = node
        self._busy_timeout_s = busy_timeout_s
        self._ledger: Ledger | None = None
        self._file_id = 0, 0

    def current(self) -> Ledger | None:
        """Return the open ledger, or None if there is none that this user can write. Raises LedgerError."""
        try:
            file_stat = os.stat(self._path)
        except OSError as error:
            self.close()
            if error.errno in (errno.EIO, errno.EBADMSG):
                raise ledger_error(error, self._path) from error
            return None
        if self._ledger is None or self._file_id != (file_stat.st_dev, file_stat.st_ino):
            self.close()
            self._ledger = self._open(file_stat.st_dev)
            self._file_id = (file_stat.st_dev, file_stat.st_ino)
        return self._ledger

    def close(self) -> None:
        ledger = self._ledger
        self._ledger = None
        if ledger is not None:
            ledger.close()

    def _open(self, device: int) -> Ledger | None:
        if not os.access(self._path, os.R_OK | os.W_OK, effective_ids=True):
            if disks.is_read_only(device):
                raise UnreadableLedger(
                    f"the ledger {self._path} is on a read-only disk", hint="check `dmesg` for disk errors"
                )
            return None
        return Ledger.open_existing(
            self._path, self._node, busy_timeout_s=self._busy_timeout_s, one_thread=False
        )


class Dialer:
    """Supplies a client's connections and threads. The simulators replace it."""

    has_reports = True
    samples_spares = False
    """Whether sessions without a quorum ask only a few of the spares (`large_groups.sample_of`)."""

    def start_thread(self, name: str, work: Callable[[], object]) -> None:
        """Run `work` in a new thread. Raises RuntimeError if the thread cannot be started."""
        start_thread(name, work)

    def in_background(self, name: str, work: Callable[[], object]) -> None:
        """Run optional work in a new thread, or skip it if no thread can be started.

        Where uWSGI could fork while that thread has the ledger locked, the caller does the work.
        """
        if uwsgi.will_fork():
            work()
            return
        with suppress(RuntimeError):
            start_thread(name, work)

    def serf(self, settings: Settings, limit_s: float) -> SerfClient:
        return connect_to_serf(settings, limit_s)

    def agent(self, settings: Settings, node: str, serf: SerfClient | None = None) -> AgentAddress:
        """Return the address of the node's `polity agent`.

        If `serf` is not given, a Serf connection is opened when the agent's token is needed.
        """

        def read_token() -> str:
            if serf is not None:
                return token_of(serf.members(), settings.namespace, node)
            with connect_to_serf(settings, _TOKEN_LIMIT_S) as own:
                return token_of(own.members(), settings.namespace, node)

        path = file_of(settings.state_dir, settings.namespace, node, "socket")
        return AgentAddress(path, settings.rpc_addr, read_token)

    def network(self, settings: Settings, serf: SerfClient, agent: AgentAddress) -> direct.DirectNetwork:
        return direct.connect(serf, settings.namespace, agent)

    def link(self, agent: AgentAddress, node: str) -> agent_link.AgentLink:
        """Return a connection to `polity agent`. The connection is closed if no agent is running."""
        return agent_link.AgentLink(agent, is_optional=True)

    def report_link(self, agent: AgentAddress, node: str) -> agent_link.AgentLink:
        """Like `link`, but for a `polity run` process that sends reports to the agent."""
        link = self.link(agent, node)
        link.await_proof()
        return link

    def is_disk_hung(self, settings: Settings, limit_s: float) -> bool:
        return disks.is_hung(settings.state_dir, limit_s)

    def is_shutting_down(self, limit_s: float = 1.0) -> bool | None:
        """Return whether this machine is shutting down, or None if systemd does not answer in time."""
        return systemd.is_running() and systemd.is_shutting_down(limit_s)

    def ask_agents(
        self,
        settings: Settings,
        serf: SerfClient,
        agent: AgentAddress,
        nodes: Collection[str],
        message: bytes,
        deadline: Deadline,
    ) -> Iterator[tuple[str, questions.Body]]:
        return questions.ask(agent, lambda: peers_of(serf, settings.namespace), nodes, message, deadline)

    def send_to_agents(
        self,
        settings: Settings,
        serf: SerfClient,
        agent: AgentAddress,
        nodes: Collection[str],
        message: bytes,
        deadline: Deadline,
    ) -> Iterator[tuple[str, bytes]]:
        return questions.send(agent, lambda: peers_of(serf, settings.namespace), nodes, message, deadline)

    def news(self, agent: AgentAddress, node: str) -> News:
        return News(agent, node)

    def ledger(self, settings: Settings, node: str, busy_timeout_s: float = BUSY_TIMEOUT_S) -> OwnLedger:
        return OwnLedger(ledger_path(settings.state_dir, settings.namespace, node), node, busy_timeout_s)
