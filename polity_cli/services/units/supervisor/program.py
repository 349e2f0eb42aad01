"""Assembles and starts a supervisor, both on its first start and after a reload."""

import os
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

from polity_cli.core.client.client import Client
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.wire.report import described
from polity_cli.errors import BadInput, Unfit
from polity_cli.roles.run.spec import RunSpec
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins.inspector import ServiceInspector
from polity_cli.services.units.fences.registry import fences_of
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources.addresses import Address
from polity_cli.services.units.resources.group import Group
from polity_cli.services.units.supervisor import adoption, replacement
from polity_cli.services.units.supervisor.control import Control
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.supervisor import Supervisor
from polity_cli.system import systemd
from polity_cli.system.log import set_level
from polity_cli.system.signals import SERVICE_STOP_SIGNALS, StopSignal
from polity_cli.system.threads import start_thread
from polity_cli.system.waker import Waker


def supervise(spec: RunSpec, definition: Definition, load_settings: Callable[[], Settings]) -> None:
    """Run the supervisor until it receives a stop signal. Raises PolityError."""
    service = _own_service()
    if replacement.TRIAL_VARIABLE in os.environ:
        load_settings()
        print(replacement.FORMAT, flush=True)
        return
    adopts = adoption.take_request(service)
    notify_socket = os.environ.pop("NOTIFY_SOCKET", "")  # child processes must not inherit it
    if not notify_socket:
        raise _not_started_by_systemd_error()
    ending = StopSignal(SERVICE_STOP_SIGNALS)
    package = replacement.receive()
    if package is not None:
        start_thread("polity missed stop", _notice_missed_stop, service, ending)
    kept = {Address(text).ip for text in definition.addresses}  # ignore the prefix length
    for address in map(Address, package.addresses if package else ()):
        if address.ip not in kept:
            address.remove()
    command = SupervisorCommand.of(sys.argv)
    with closing(Client(load_settings())) as client:
        set_level(client.settings.log_level)
        waker = Waker()
        control = Control(service, command, notify_socket, package)
        node = NodeParts(
            spec=spec,
            definition=definition,
            client=client,
            load_settings=load_settings,
            group=Group(service, definition, waker.wake),
            inspector=ServiceInspector(service, definition),
            fences=fences_of(service),
            control=control,
            waker=waker,
            notify=partial(systemd.notify, notify_socket),
            ending=ending,
            kill_log_file=file_of(client.settings.state_dir, "service", spec.role, "kills"),
            options=described(command.shared_options()),
            change=control.own_change(),
        )
        Supervisor(node).serve(package.inheritance if package else None, adopts=adopts)


def _notice_missed_stop(service: ManagedService, ending: StopSignal) -> None:
    """Stop if systemd has asked for that. A SIGTERM that a thread receives just before exec(2) is lost."""
    with suppress(Unfit):
        (state,) = systemd.show([service.supervisor], ["ActiveState"])
        if state["ActiveState"] == systemd.ActiveState.DEACTIVATING:
            ending.set()


def _own_service() -> ManagedService:
    for service in ManagedService.all():
        if service.runtime_folder == os.environ.get("RUNTIME_DIRECTORY"):
            return service
    raise _not_started_by_systemd_error()


def _not_started_by_systemd_error() -> BadInput:
    return BadInput("only systemd may start this command", hint="use `polity service add`")
