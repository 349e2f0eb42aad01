"""Defines the names, paths and stored definition of a managed service.

A managed service relies on systemd for part of its safety:

- The *supervisor* is a unit that polity installs on each node to wait for the role (`supervisor/`).
- The *permit* is a file that exists only while the node may run the resources. A drop-in makes it a start
  condition of each listed unit, its sockets, its parts and its file system check. Starting a unit without the
  role therefore does nothing.
- Services are bound to the supervisor. If the supervisor dies or misses its watchdog deadline, its
  ExecStopPost= removes the virtual IPs and kills the services' processes. The next supervisor stops and
  verifies the rest.
- A service starts only while every mount listed before it is mounted, and stops with those mounts.
- Mounts are not ordered against the supervisor, because that would create a cycle with local-fs.target.
"""

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.wire.fence import Fence
from polity_cli.errors import BadInput
from polity_cli.roles.run.spec import HealthCheck, RunSpec
from polity_cli.services.redefinition import StoredOption, StoredOptions
from polity_cli.services.units.definition import Definition, mount_unit_of
from polity_cli.system.systemd import FOLDER
from polity_cli.system.unit_files import args_of, read

HEALTH_OPTIONS = ("health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period")
"""The health check options, in the order of the fields of `HealthCheck`."""
_SUPERVISOR_PREFIX = "polity-service@"
_TOMBSTONE_PREFIX = ".polity-gone@"
"""The prefix of a `tombstone` file. It starts with a dot, because systemd ignores hidden files."""
_MAX_NAME_LENGTH = 255 - len(f"{_SUPERVISOR_PREFIX}.d")
_UNSUPPORTED_UNIT_TYPES = (
    "socket",
    "target",
    "device",
    "automount",
    "swap",
    "timer",
    "path",
    "slice",
    "scope",
)
_DEFAULT_HEALTH_CHECK = HealthCheck("")
_DEFAULTS = (
    "--max=1",
    f"--health-interval={_DEFAULT_HEALTH_CHECK.interval_s}",
    f"--health-timeout={_DEFAULT_HEALTH_CHECK.timeout_s}",
    f"--health-retries={_DEFAULT_HEALTH_CHECK.retries}",
    f"--health-start-period={_DEFAULT_HEALTH_CHECK.start_period_s}",
)
"""The default options, which `add` stores even if the user did not specify them."""
_LOCATION_OPTIONS = ("--rpc-addr", "--rpc-auth-file", "--state-dir", "--namespace", "--config")
_NODE_SPECIFIC_OPTIONS = ("--interface", "--local", "--never-paused", *_LOCATION_OPTIONS)
_SEPARATELY_REPORTED = ("--role", "--ip", "--fence", "--lease", "--max", "--prefer")


def _mount_hint(path: str) -> str:
    """Return a hint with the unit name of a mount point."""
    if not path.startswith("/"):
        path = "/srv/data"
    return f"use the name of the mount unit: for {path!r} that is {shlex.quote(mount_unit_of(path))}"


def unit_named(name: str) -> str:
    """Return the full name of a unit that a user has typed. Raises BadInput."""
    unit = name if name.endswith((".service", ".mount")) else f"{name}.service"
    if not re.fullmatch(r"[\w:.\\-]+(@[\w:.\\@-]*)?\.(service|mount)", unit, re.ASCII):
        hint = _mount_hint(name) if "/" in name else "`systemctl list-unit-files` lists the units"
        raise BadInput(f"{name!r} is not the name of a systemd unit", hint=hint)
    if len(unit.removesuffix(".service") + ".service") > _MAX_NAME_LENGTH:
        raise BadInput(f"the unit name is longer than {_MAX_NAME_LENGTH} characters", hint="rename the unit")
    if "." in name and name.rpartition(".")[2] in _UNSUPPORTED_UNIT_TYPES:
        raise BadInput(
            f"{name} is neither a service nor a mount",
            hint="specify the service instead: its sockets and the units bound to it move with it",
        )
    if unit.partition("@")[2] == ".service":
        raise BadInput(f"{unit} is a template", hint="specify an instance, with its name after the @")
    return unit


class SupervisorCommand(NamedTuple):
    """A supervisor's command: PROGRAM service supervise OPTIONS -- UNITS. A value follows its option's =."""

    program: list[str]
    options: list[str]
    units: list[str]

    @staticmethod
    def of(command: Sequence[str]) -> SupervisorCommand:
        """Parse a command. All fields are empty if it is not a supervisor's command."""
        args = list(command)
        if "supervise" not in args or "--" not in args:
            return SupervisorCommand([], [], [])
        verb = args.index("supervise")
        dashes = args.index("--")
        return SupervisorCommand(args[: verb - 1], args[verb + 1 : dashes], args[dashes + 1 :])

    @staticmethod
    def for_add(
        program: list[str], spec: RunSpec, definition: Definition, location: Mapping[str, str]
    ) -> SupervisorCommand:
        """Return the command that `polity service add` stores.

        The same input must always produce the same command.
        """
        values: dict[str, object] = {"role": definition.role, "lease": spec.bounds.lease_s, "max": spec.seats}
        if spec.health is not None:
            values.update(zip(HEALTH_OPTIONS, spec.health, strict=True))
        values.update(location)
        values["fence"] = definition.fence
        values["stop_timeout"] = definition.stop_timeout_s
        values["restarts"] = definition.restarts
        values["prefer"] = definition.prefer
        given = {name: value for name, value in values.items() if value is not None}
        options = [f"--{name.replace('_', '-')}={value}" for name, value in given.items()]
        options += [f"--ip={address}" for address in definition.addresses]
        options += [f"--interface={interface}" for interface in definition.interfaces]
        options += [f"--local={name}" for name in definition.local]
        if definition.is_never_paused:
            options.append("--never-paused")
        return SupervisorCommand(program, options, list(definition.units))

    @property
    def command(self) -> list[str]:
        return [*self.program, "service", "supervise", *self.options, "--", *self.units]

    def values(self, name: str) -> list[str]:
        prefix = f"--{name}="
        return [option.removeprefix(prefix) for option in self.options if option.startswith(prefix)]

    def value(self, name: str) -> str | None:
        values = self.values(name)
        return values[-1] if values else None

    def add_args(self) -> list[str]:
        """Return the arguments of the `polity` command that stores this definition."""
        args = ["service", "add", *(option for option in self.options if option not in _DEFAULTS)]
        return [*args, "--", *self.units] if self.units else args

    def shared_options(self) -> dict[str, list[str]]:
        """Return the resources, and the values of the other options that all nodes must agree on."""
        options = {"members": [*sorted(self.values("ip")), *self.units]}
        for option in self.options:
            name, _, value = option.partition("=")
            if option not in _DEFAULTS and name not in (*_NODE_SPECIFIC_OPTIONS, *_SEPARATELY_REPORTED):
                options.setdefault(name, []).append(value)
        return options

    def stored_options(self) -> StoredOptions:
        """Return the definition in the form in which a repeated `add` is compared with it."""
        single, items, location = {}, {}, {}
        for option in self.options:
            name, equals, value = option.partition("=")
            if option in _DEFAULTS:
                continue
            if name in _LOCATION_OPTIONS:
                location[name.removeprefix("--").replace("-", "_")] = value
            elif name == "--ip":
                items[name, value.partition("/")[0]] = StoredOption.of(name, value, effect=value)
            elif name == "--local":
                unit = mount_unit_of(value) if value.startswith("/") else value.removesuffix(".service")
                items[name, unit] = StoredOption.of(name, value, effect=unit)
            elif not equals:
                single[name] = StoredOption.of(name, effect=True)
            else:
                values = self.values(name.removeprefix("--"))
                effect = None if option == f"--fence={Fence.NONE}" else values
                single[name] = StoredOption.of(name, *values, effect=effect)
        units = StoredOption.of("the units", *self.units, effect=self.units)
        return StoredOptions(single, items, units, location)

    def definition(self, *, default_role: str) -> Definition:
        stop_timeout = self.value("stop-timeout")
        restarts = self.value("restarts")
        return Definition(
            role=self.value("role") or default_role,
            units=tuple(self.units),
            addresses=tuple(self.values("ip")),
            fence=self.value("fence"),
            stop_timeout_s=float(stop_timeout) if stop_timeout else None,
            restarts=int(restarts) if restarts else None,
            interfaces=tuple(self.values("interface")),
            prefer=self.value("prefer"),
            local=tuple(self.values("local")),
            is_never_paused="--never-paused" in self.options,
        )


class ManagedService(NamedTuple):
    """The names and paths of a managed service. `unit` follows the @ in the name of its supervisor.

    That name never changes, so it may no longer match a resource. Users refer to a service by its role or by
    its current resources.
    """

    unit: str

    @staticmethod
    def of(name: str) -> ManagedService:
        """Return the managed service that is named after this unit. Raises BadInput."""
        return ManagedService(f"{unit_named(name).removesuffix('.service')}.service")

    @staticmethod
    def named_after(definition: Definition) -> ManagedService:
        """Return a service named after the last service unit, or else the last mount or first address."""
        units = definition.services or definition.mounts
        return ManagedService.of(units[-1] if units else definition.addresses[0].partition("/")[0])

    @staticmethod
    def new_for(definition: Definition) -> ManagedService:
        """Return the result of `named_after`, with a numeric suffix if that name is taken.

        Another service may still be named after a unit that it no longer contains.
        """
        taken = ManagedService.all()
        service = plain = ManagedService.named_after(definition)
        number = 1
        while service in taken:
            number += 1
            suffix = f"-{number}.service"
            service = ManagedService(plain.stem[: _MAX_NAME_LENGTH - len(suffix)] + suffix)
        return service

    @staticmethod
    def all() -> list[ManagedService]:
        """Return the managed services on this machine."""
        return _services_with_file(_SUPERVISOR_PREFIX)

    @staticmethod
    def partly_removed() -> list[ManagedService]:
        """Return the services whose removal is incomplete, as shown by their `tombstone` file."""
        return _services_with_file(_TOMBSTONE_PREFIX)

    @property
    def stem(self) -> str:
        """The name in `unit` without its .service suffix."""
        return self.unit.removesuffix(".service")

    @property
    def supervisor(self) -> str:
        return _SUPERVISOR_PREFIX + self.unit

    @property
    def supervisor_file(self) -> str:
        return f"{FOLDER}/{self.supervisor}"

    @property
    def tombstone(self) -> str:
        """The file that keeps the supervisor's command until `polity service remove` has finished."""
        return f"{FOLDER}/{_TOMBSTONE_PREFIX}{self.unit}"

    @property
    def runtime_folder(self) -> str:
        """The directory for the permit and other runtime files.

        systemd removes it when the supervisor exits.
        """
        # Colons and backslashes have a special meaning in RuntimeDirectory=.
        name = re.sub(r"^\.|[:\\]", lambda special: f"+{ord(special[0]):x}", self.stem)
        return f"/run/polity-service/{name}"

    @property
    def permit(self) -> str:
        """The file that exists only while this node may run the resources."""
        return f"{self.runtime_folder}/permit"

    def turn(self, number: int) -> str:
        """Return the path of a unit's *turn* file, which is a start condition in addition to the permit.

        It is created once the earlier units are up. Otherwise apt could start a service on an empty mount
        point.
        """
        return f"{self.runtime_folder}/turn-{number}"

    @property
    def resources_file(self) -> str:
        """The file that lists the units to kill if the supervisor dies."""
        return f"{self.runtime_folder}/units"

    @property
    def unblock_file(self) -> str:
        """The file through which `polity service unblock` notifies the supervisor on the same node."""
        return f"{self.runtime_folder}/unblock"

    @property
    def stray_file(self) -> str:
        """The file that describes the last resource found active while this node did not hold the role."""
        return f"{self.runtime_folder}/stray"

    @property
    def stopped_file(self) -> str:
        """The file that records an operator's stop, and survives if the supervisor is killed.

        Unit names contain no comma, so the path cannot collide with another service's directory.
        """
        return f"{self.runtime_folder},stopped"

    def command(self) -> list[str]:
        """Return the arguments of the supervisor's ExecStart=, or [] if its unit file is missing.

        This is the only place where the definition is stored.
        """
        match = re.search(r"^ExecStart=(.*)", read(self.supervisor_file), re.MULTILINE)
        return args_of(match[1]) if match else []

    def options(self) -> list[str]:
        return SupervisorCommand.of(self.command()).options

    def definition(self) -> Definition:
        """Return the stored definition. If the supervisor's unit file is missing, guess it from the name."""
        command = SupervisorCommand.of(self.command())
        if not command.program:
            return Definition(self.stem, (self.unit,))
        return command.definition(default_role=self.stem)

    @property
    def condition(self) -> str:
        """The drop-in line that prevents a unit from starting without the permit."""
        return f"ConditionPathExists={self.permit}\n"


def service_of_role(role: str) -> ManagedService | None:
    """Return the managed service that uses this role on this machine, if any."""
    for service in ManagedService.all():
        if service.definition().role == role:
            return service
    return None


def services_with(*resources: str) -> list[ManagedService]:
    """Return the managed services on this machine that contain any of these units or addresses."""
    return [service for service in ManagedService.all() if service.definition().has_any_of(*resources)]


def _services_with_file(prefix: str) -> list[ManagedService]:
    names = sorted(os.listdir(FOLDER)) if os.path.isdir(FOLDER) else []
    own = (name for name in names if name.startswith(prefix) and name.endswith(".service"))
    return [ManagedService(name.removeprefix(prefix)) for name in own]
