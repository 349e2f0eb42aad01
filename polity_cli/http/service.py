"""What `polity agent` does with the table [http]: each path, and the function that answers it."""

import socket
import threading
from contextlib import closing, suppress

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.messages import Announce
from polity_cli.consensus.names import composed
from polity_cli.errors import LedgerError
from polity_cli.http import web
from polity_cli.http.health import Health, Readiness
from polity_cli.http.metrics import Durations
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.roles import Roles
from polity_cli.http.server import Server
from polity_cli.serf.types import Event, UserEvent
from polity_cli.system.log import logger
from polity_cli.transport.listener import listen_locally
from polity_cli.transport.outcomes import reports
from polity_cli.voter.ledger import Ledger
from polity_cli.wire import codec


class HttpService:
    """Call `run` in a thread of its own, and the other methods in any other."""

    def __init__(self, settings: Settings) -> None:
        assert settings.http is not None
        self._namespace = settings.namespace
        self._state_dir = settings.state_dir
        self._durations = Durations()
        self._counting: threading.Thread | None = None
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
        threading.Thread(target=self._reader.run, name="http-reader", daemon=True).start()
        self._server.run()

    def stop(self) -> None:
        self._reader.stop()
        self._server.stop()

    def begin(self, node: str, path: str) -> None:
        """Answer for this node, whose voter answers now from the ledger at `path`, perhaps after a break."""
        self._roles.node = node
        self._health.set_ledger(path, node)
        threading.Thread(target=self._read_held, args=(node, path), name="http-begin", daemon=True).start()
        if self._counting is None:
            self._counting = threading.Thread(
                target=self._count, args=(node,), name="http-count", daemon=True
            )
            self._counting.start()

    def _count(self, node: str) -> None:
        """Count the operations that the processes of this node report."""
        path = file_of(self._state_dir, self._namespace, node, "counts")
        try:
            with listen_locally(path, socket.SOCK_DGRAM) as receiver:
                for report in reports(receiver):
                    self._durations.add(*report)
        except OSError as error:
            logger.warning(f"the metrics count no operations, because the socket {path} fails: {error}")

    def _read_held(self, node: str, path: str) -> None:
        """Have the roles of this node read before a client asks, since a new holder waits from then on."""
        with suppress(LedgerError):
            ledger = Ledger.open(path, node)
            with closing(ledger):
                registers = ledger.registers(limit=-1)
            held = {composed(role) for role, known in registers if role and known.tenure.holder == node}
            if held:
                self._reader.want(held, anew=True)

    def hear(self, event: Event) -> None:
        """Have a role read at once if an event says that it has changed hands."""
        if isinstance(event, UserEvent) and event.name == self._namespace:
            with suppress(codec.Garbled):
                message = codec.decode_message(event.payload)
                if isinstance(message, Announce) and message.role:
                    self._roles.hear(message.role, message.tenure)
