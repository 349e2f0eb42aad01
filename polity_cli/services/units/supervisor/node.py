"""Bundles the local components and settings that a supervisor depends on."""

from collections.abc import Callable, Mapping
from concurrent.futures import Future
from functools import partial
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.wire.fence import Fence
from polity_cli.roles.run.spec import RunSpec
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins.inspector import ServiceInspector
from polity_cli.services.units.fences.interface import Fencing
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.resources.group import Group
from polity_cli.services.units.supervisor.control import Control
from polity_cli.system.stop import Stop
from polity_cli.system.threads import complete, shared_future
from polity_cli.system.waker import Waker


class NodeParts(NamedTuple):
    """The dependencies of a supervisor. `notify` sends a state to systemd, and may raise OSError."""

    spec: RunSpec
    definition: Definition
    client: Client
    load_settings: Callable[[], Settings]
    group: Group
    inspector: ServiceInspector
    fences: Mapping[Fence, Fencing]
    control: Control
    waker: Waker
    notify: Callable[[str], None]
    ending: Stop
    """Set when the supervisor should exit."""
    kill_log_file: str
    options: tuple[str, ...] = ()
    """The options of the running definition, in the format of the status report."""
    change: PendingChange | None = None
    """The change that started this program, unless it is already final."""

    def in_background[T](self, name: str, work: Callable[[], T]) -> Future[T]:
        """Call `work` in a new thread, and wake the main loop when it returns."""
        future: Future[T] = shared_future()
        future.add_done_callback(self.waker.wake)
        self.client.dialer.start_thread(f"polity {name}", partial(complete, future, work))
        return future

    @property
    def fence(self) -> Fencing:
        return self.fences[self.definition.fence_kind]

    def armed_fence(self) -> Fencing | None:
        """Return the fence that a previous program left armed, possibly under another definition."""
        return next((fence for fence in self.fences.values() if fence.armed_timeout_s()), None)
