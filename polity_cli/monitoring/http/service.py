"""Sets up the HTTP routes of `polity agent` and their background tasks, as configured in [http]."""

import asyncio
import socket
import threading
from contextlib import suppress

from polity_cli.core.client.client import Client
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.messages import Announce
from polity_cli.core.transport.exchange.listener import listen_locally
from polity_cli.core.transport.outcomes import reports
from polity_cli.core.wire import codec
from polity_cli.monitoring.http import web
from polity_cli.monitoring.http.durations import Durations
from polity_cli.monitoring.http.health import Health, ReadyRoute
from polity_cli.monitoring.http.held_roles import HeldRolesFile
from polity_cli.monitoring.http.hosts import Hosts
from polity_cli.monitoring.http.ledger_view import LedgerView
from polity_cli.monitoring.http.quorum import Quorum
from polity_cli.monitoring.http.quorum_disks import QuorumDisks
from polity_cli.monitoring.http.role_reader import ReadPriority, RoleReader
from polity_cli.monitoring.http.roles import RoleRoute
from polity_cli.monitoring.http.server import Server
from polity_cli.monitoring.http.unknown_names import UnknownNames
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.serf.types import Event, UserEvent
from polity_cli.system.log import logger
from polity_cli.system.loop import EventLoop, Worker, contain_errors
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread


class HttpService:
    """The agent's HTTP service. Call `run` in a dedicated thread, and other methods from any other thread.

    The state of the routes belongs to the event loop of `run`, and no other thread writes it.
    """

    def __init__(self, settings: Settings, report_store: ReportStore) -> None:
        assert settings.http is not None
        self._namespace = settings.namespace
        self._state_dir = settings.state_dir
        self._durations = Durations()
        self._loop = EventLoop()
        self._ledger = "", ""
        self._has_ledger = asyncio.Event()
        self.is_answering = threading.Event()
        self._stopping = Stop()
        self._client = Client(settings, is_service=True, uses_ledger=False)
        self._view = LedgerView(self._loop)
        self._reader = RoleReader(Quorum(self._client, self._view, self._stopping), self._view)
        self._unknown = UnknownNames(Quorum(self._client, self._view, self._stopping))
        self._roles = RoleRoute(self._reader, self._unknown, self._view)
        self._health = Health(report_store)
        disks = QuorumDisks(self._client, self._stopping)
        routes = web.routes(settings, self._durations) | {
            "/role/": self._roles.answer,
            "/health": self._health.answer,
            "/ready": ReadyRoute(self._reader, disks, self._roles.started).answer,
        }
        self._hosts = Hosts(settings.http)
        self._server = Server(settings.http.host, settings.http.port, routes, self._hosts.check)

    @property
    def listen_error(self) -> OSError | None:
        """Why the server cannot listen, if it cannot. It keeps trying."""
        return self._server.listen_error

    def run(self) -> None:
        with self._client:
            self._loop.run(self._serve())

    def stop(self) -> None:
        self._stopping.set()
        self._loop.stop()

    def start_answering(self, node: str, path: str) -> None:
        """Start serving for `node`, whose ledger is at `path`. Only the first call has an effect."""
        self._loop.call(self._set_ledger, node, path)

    def _set_ledger(self, node: str, path: str) -> None:
        self._ledger = node, path
        self._has_ledger.set()

    async def _serve(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._server.serve())
            await self._has_ledger.wait()
            node, path = self._ledger
            self._hosts.add(node)
            self._health.is_voting = True
            start_thread("http-count", self._count_operations, node)
            with contain_errors():  # `/health` and the status page must survive a bug in the readers
                await self._follow_roles(node, path)

    def _count_operations(self, node: str) -> None:
        """Count the operations that the processes of this node report."""
        path = file_of(self._state_dir, self._namespace, node, "counts")
        try:
            with listen_locally(path, socket.SOCK_DGRAM) as receiver:
                for report in reports(receiver):
                    self._durations.add(*report)
        except OSError as error:
            logger.warning("the metrics cannot count operations: the socket %s failed: %s", path, error)

    async def _follow_roles(self, node: str, path: str) -> None:
        """Initialize the readers from this node's saved roles, and run them."""
        held_roles = HeldRolesFile(file_of(self._state_dir, self._namespace, node, "http"), node)
        disk = Worker("http-start")
        readings = self._reader.readings = await disk.run(held_roles.load)
        await disk.run(self._client.read_disk, node)
        for role, claim in (await self._view.load(path, node)).items():
            if role not in readings or readings[role].tenure.claim != claim:
                self._reader.request(role, ReadPriority.AHEAD)
        self._roles.started.set()
        self.is_answering.set()
        await asyncio.gather(self._reader.run(), self._unknown.run(), self._view.run(path, held_roles))

    def on_event(self, event: Event) -> None:
        """Read a role at once if a Serf event announces that the role has changed hands."""
        if isinstance(event, UserEvent) and event.name == self._namespace:
            with suppress(codec.Garbled):
                message = codec.decode_message(event.payload)
                if isinstance(message, Announce) and message.role:
                    self._loop.call(self._roles.on_announcement, message.role, message.tenure)
