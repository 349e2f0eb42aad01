"""The HTTP service of `polity agent`, configured by the table [http]: the routes and their threads."""

import socket
from contextlib import closing, suppress

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.messages import Announce
from polity_cli.consensus.names import composed
from polity_cli.errors import LedgerError
from polity_cli.http import web
from polity_cli.http.durations import Durations
from polity_cli.http.health import Health, Readiness
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.roles import Roles
from polity_cli.http.server import Server
from polity_cli.serf.types import Event, UserEvent
from polity_cli.system.log import logger
from polity_cli.system.threads import start_thread
from polity_cli.transport.listener import listen_locally
from polity_cli.transport.outcomes import reports
from polity_cli.voter.ledger import Ledger
from polity_cli.wire import codec


class HttpService:
    """Call `run` in a dedicated thread, and the other methods from any other thread."""

    def __init__(self, settings: Settings) -> None:
        assert settings.http is not None
        self._namespace = settings.namespace
        self._state_dir = settings.state_dir
        self._durations = Durations()
        self._is_counting = False
        self._reader = RoleReader(settings)
        self._roles = Roles(self._reader)
        self._health = Health()
        routes = web.routes(settings, self._durations) | {
            "/role/": self._roles.answer,
            "/health": self._health.answer,
            "/ready": Readiness(self._reader).answer,
        }
        self._server = Server(settings.http.host, settings.http.port, routes)

    def run(self) -> None:
        start_thread("http-reader", self._reader.run)
        self._server.run()

    def stop(self) -> None:
        self._reader.stop()
        self._server.stop()

    def start_answering(self, node: str, path: str) -> None:
        """Start to answer for `node`, whose ledger is at `path`. Call this again after each reconnection."""
        self._roles.node = node
        self._health.set_ledger(path, node)
        start_thread("http-held-roles", self._read_held_roles, node, path)
        if not self._is_counting:
            self._is_counting = True
            start_thread("http-count", self._count_operations, node)

    def _count_operations(self, node: str) -> None:
        """Count the operations that the processes of this node report."""
        path = file_of(self._state_dir, self._namespace, node, "counts")
        try:
            with listen_locally(path, socket.SOCK_DGRAM) as receiver:
                for report in reports(receiver):
                    self._durations.add(*report)
        except OSError as error:
            logger.warning("the metrics cannot count operations: the socket %s failed: %s", path, error)

    def _read_held_roles(self, node: str, path: str) -> None:
        """Read this node's roles before any client asks, because a holder's wait starts at the first read."""
        with suppress(LedgerError):
            with closing(Ledger.open(path, node)) as ledger:
                registers = ledger.registers(limit=-1)
            held = {composed(role) for role, register in registers if role and register.tenure.holder == node}
            if held:
                self._reader.request(held, fresh=True)

    def on_event(self, event: Event) -> None:
        """Read a role at once if a Serf event announces that the role has changed hands."""
        if isinstance(event, UserEvent) and event.name == self._namespace:
            with suppress(codec.Garbled):
                message = codec.decode_message(event.payload)
                if isinstance(message, Announce) and message.role:
                    self._roles.on_announcement(message.role, message.tenure)
