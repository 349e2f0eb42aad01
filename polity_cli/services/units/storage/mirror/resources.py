"""Finds the DRBD resource under a service's mounts, and checks its settings in the files and the kernel."""

import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.services.units.resources.disks import SYSTEM_PATH
from polity_cli.services.units.storage import devices
from polity_cli.services.units.storage.mirror import configuration, drbd, handler
from polity_cli.services.units.storage.mirror.configuration import ConfigSection, Fallback
from polity_cli.system.manual import manual_page

_HANDLER = re.compile(r"(\S*polity) service fence-peer")
_RESETS_MACHINE = re.compile(r"sysrq-trigger|(?<![\w.-])(reboot|halt|poweroff|shutdown)(?![\w./-])")
_HANDLER_NAMES = (
    *("pri-on-incon-degr", "pri-lost-after-sb", "pri-lost", "local-io-error", "unfence-peer", "out-of-sync"),
    *("initial-split-brain", "split-brain", "before-resync-source", "before-resync-target"),
    "after-resync-target",
)
_OTHER_FENCES_HINT = f"see {manual_page('guides/recipes/mirror.md')}, or choose another fence"


class _RequiredSetting(NamedTuple):
    section: str
    option: str
    value: str


_REQUIRED_SETTINGS = (
    _RequiredSetting("disk", "fencing", "resource-and-stonith"),
    _RequiredSetting("disk", "on-io-error", "detach"),
    _RequiredSetting("net", "protocol", "C"),
    _RequiredSetting("net", "allow-two-primaries", "no"),
    # With any other value, DRBD discards data without asking the voters.
    _RequiredSetting("net", "after-sb-0pri", "disconnect"),
    _RequiredSetting("net", "after-sb-1pri", "disconnect"),
    _RequiredSetting("net", "after-sb-2pri", "disconnect"),
    _RequiredSetting("net", "rr-conflict", "disconnect"),
    _RequiredSetting("options", "on-no-data-accessible", "io-error"),
)


class Resource(NamedTuple):
    """A volume of a resource, as the files describe it for this node."""

    name: str
    minor: int
    options: Mapping[str, str]
    is_simple: bool
    """Whether the resource has two hosts and one volume."""
    fallback: Fallback | None = None
    """Set while drbdadm rejects the file of another resource."""

    @property
    def asks_polity(self) -> bool:
        command = _HANDLER.fullmatch(self.options.get("fence-peer", ""))
        return command is not None and shutil.which(command[1], path=SYSTEM_PATH) is not None

    def is_at(self, device: str) -> bool:
        own = {f"/dev/drbd{self.minor}", self.options.get("device", "").partition(" ")[0]}
        is_named = device in own or os.path.realpath(device) in own
        return is_named or f"{device}/".startswith(f"/dev/drbd/by-res/{self.name}/")


def devices_below(source: str) -> list[str]:
    """Return the DRBD devices currently below a source.

    A DRBD path is returned as it is, even if the device is missing.
    """
    if re.match(r"/dev/drbd(\d+$|/|_\w+$)", source):
        return [source]
    name = devices.kernel_name(source)
    if name.startswith("drbd"):
        return [f"/dev/{name}"]
    parts = devices.parts_of(name) if name else []
    return [*devices_below(f"/dev/{part}") for part in parts]


def find(device: str) -> Resource:
    """Return the resource of a device. Raises Unfit."""
    host = os.uname().nodename
    config, fallback = _read_files(device)
    for resource in _resources(config, host):
        if resource.is_at(device):
            return resource._replace(fallback=fallback)
    raise Unfit(
        f"no DRBD resource defines {device} in an `on {host}` section",
        hint="compare the mount with `drbdadm dump`, and specify the device as /dev/drbdN",
    )


def _read_files(device: str) -> tuple[ConfigSection, Fallback | None]:
    try:
        return configuration.in_files(), None
    except Unfit as error:
        with suppress(Unfit, OSError):
            fallback = Fallback(configuration.write_fallback(device, _name_of(device)), str(error))
            return configuration.in_files(fallback), fallback
        raise Unfit(
            str(error), hint="correct DRBD's configuration, and check it with `drbdadm dump`"
        ) from None


def _name_of(device: str) -> str:
    """Return the name of a device's resource without reading DRBD's files, or ""."""
    if by_name := re.match(r"/dev/drbd/by-res/([^/]+)", device):
        return by_name[1]
    running = find_running(device)
    return running.name if running else ""


def find_running(device: str) -> Resource | None:
    """Return a device's resource, without options, from the kernel or else from a supervisor's note."""
    return next((resource for resource in _running() if resource.is_at(device)), None)


def _running() -> Iterator[Resource]:
    with suppress(Unfit):
        for section in configuration.in_kernel().named("resource"):
            if minor := re.search(r"minor (\d+)", section.options().get("device", "")):
                yield Resource(section.title[1], int(minor[1]), {}, is_simple=True)
    for note in handler.all_notes():
        yield Resource(note.resource, note.minor, {}, is_simple=True)


def endpoints(resource: Resource) -> list[str]:
    """Return the local and the remote address of the connection, as drbdsetup takes them. Raises Unfit."""
    section = _kernel_section(resource)
    hosts = [*section.named("_this_host"), *section.named("_remote_host")]
    return [host.options().get("address", "").replace(" ", ":") for host in hosts]


def find_supported(sources: Sequence[str]) -> Resource:
    """Return the resource of these mounts. Raises Unfit for a set-up that polity does not support."""
    if len(set(sources)) != 1 or devices_below(sources[0]) != [sources[0]]:
        raise Unfit(
            "--fence disk needs all mounts to be directly on one /dev/drbdN device, but they are on "
            f"{', '.join(sources)}",
            hint="use that device in /etc/fstab, and put LVM or LUKS below DRBD; or choose another fence",
        )
    version = drbd.version()
    if not version.startswith("8.4."):
        raise Unfit(f"--fence disk needs DRBD 8.4, but the kernel has {version}", hint=_OTHER_FENCES_HINT)
    resource = find(sources[0])
    if not resource.is_simple or resource.options.get("meta-disk") != "internal":
        raise Unfit(
            f"--fence disk needs two hosts, one volume, `meta-disk internal` and no proxy in {resource.name}",
            hint=_OTHER_FENCES_HINT,
        )
    return resource


def problems(resource: Resource) -> Iterator[ServiceProblem]:
    """Yield what keeps DRBD from asking polity, now or after a boot. Raises Unfit."""
    adjust = f"run `drbdadm adjust {resource.name}`"
    lines = _missing_settings({"fencing": "dont-care", **resource.options})
    command = f"{shutil.which('polity') or 'polity'} service fence-peer"
    if not resource.asks_polity:
        lines.append(f'handlers {{ fence-peer "{command}"; }}')
    if lines:
        text = f"DRBD resource {resource.name} is missing `{' '.join(lines)}`"
        hint = (
            "merge the missing lines into the file in /etc/drbd.d on both nodes, with one section of each "
            f"name, and {adjust}. From then until `add` succeeds, a lost link freezes the writes"
        )
        if "fence-peer" in resource.options and not resource.asks_polity:
            text += f": DRBD runs `{resource.options['fence-peer']}` instead"
            hint = f"delete that `fence-peer` or `outdate-peer` line, since only the first one counts; {hint}"
        yield ServiceProblem(Effect.UNFIT, text, hint)
    elif lines := _missing_settings(_kernel_options(resource)):
        yield ServiceProblem(Effect.UNFIT, f"DRBD runs {resource.name} without `{' '.join(lines)}`", adjust)


def warnings(resource: Resource) -> Iterator[ServiceProblem]:
    """Yield the settings and errors that are risky, but do not prevent a failover. Raises Unfit."""
    name = resource.name
    yield from errors_elsewhere(resource)
    in_force = _kernel_options(resource)
    for option in ("disk-flushes", "md-flushes"):
        if "no" in (resource.options.get(option), in_force.get(option)):
            yield ServiceProblem(
                Effect.DOUBTFUL,
                f"DRBD's resource {name} has `{option} no`, so a power failure can lose confirmed writes "
                "unless the disk's write cache is battery-backed",
                f"remove that setting from /etc/drbd.d, and run `drbdadm adjust {name}`",
            )
    if "become-primary-on" in resource.options:
        yield ServiceProblem(
            Effect.DOUBTFUL,
            f"DRBD's resource {name} has `become-primary-on`, so drbd.service can promote a node "
            "that does not hold the role",
            "remove that setting from /etc/drbd.d",
        )
    for event in _HANDLER_NAMES:
        if _RESETS_MACHINE.search(resource.options.get(event, "")):
            yield ServiceProblem(
                Effect.DOUBTFUL,
                f"the `{event}` handler of DRBD's resource {name} reboots or halts the machine, "
                "which stops all its services",
                "remove that command from the handler in /etc/drbd.d; polity does not need it",
            )


def errors_elsewhere(resource: Resource) -> Iterator[ServiceProblem]:
    """Yield the error in another resource's file, if there is one."""
    if resource.fallback:
        yield ServiceProblem(
            Effect.DOUBTFUL,
            f"DRBD's configuration has an error unrelated to {resource.name}: {resource.fallback.error}",
            f"correct that file, and check with `drbdadm dump`. {resource.name} can still fail over",
        )


def guards_itself(resource: Resource) -> bool:
    """Return whether the resource has fencing or a quorum. Raises Unfit."""
    options = effective_options(resource)
    has_fencing = options.get("fencing", "dont-care") != "dont-care"
    return has_fencing or options.get("quorum", "off") != "off"


def effective_options(resource: Resource) -> dict[str, str]:
    """Return the kernel's options, completed by those in the files. Raises Unfit."""
    return {**resource.options, **_kernel_options(resource)}


def _kernel_options(resource: Resource) -> dict[str, str]:
    """Return the kernel's options. It has none for a disk or a connection that is not set up."""
    return _kernel_section(resource).options()


def _kernel_section(resource: Resource) -> ConfigSection:
    for section in configuration.in_kernel().named("resource"):
        if section.title[1] == resource.name:
            return section
    return ConfigSection([], [], [])


def _missing_settings(options: Mapping[str, str]) -> list[str]:
    lacking: dict[str, list[str]] = {}
    for setting in _REQUIRED_SETTINGS:
        if options.get(setting.option, setting.value) != setting.value:
            lacking.setdefault(setting.section, []).append(f"{setting.option} {setting.value};")
    return [f"{section} {{ {' '.join(lines)} }}" for section, lines in lacking.items()]


def _resources(config: ConfigSection, host: str) -> Iterator[Resource]:
    for resource in config.named("resource"):
        shared: dict[str, str] = {}
        sections = resource.named("options", "net", "disk", "startup", "handlers")
        for section in (*config.named("common"), *sections):
            shared |= section.options()
        hosts = resource.named("on")
        for own in (section for section in hosts if host in section.title[1:]):
            volumes = own.named("volume") or [own]
            is_simple = len(hosts) == 2 and len(volumes) == 1 and not own.named("proxy")
            for volume in volumes:
                options = shared | volume.options()
                if minor := re.search(r"minor (\d+)", options.get("device", "")):
                    yield Resource(resource.title[1], int(minor[1]), options, is_simple)
