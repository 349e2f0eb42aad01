"""Finds the resource below the mounts of a tie, and checks its settings, in the files and in the kernel."""

import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.units.members.disks import SYSTEM_PATH
from polity_cli.units.storage import devices
from polity_cli.units.storage.mirror import drbd
from polity_cli.wire.ties import Effect, Flaw

_TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|#.*|[{};]|[^\s{};]+')
_HANDLER = re.compile(r"(\S*polity) service fence-peer")
_OTHER_FENCES = "see the manual's recipe for a mirrored disk, or choose another fence"


class _Need(NamedTuple):
    section: str
    option: str
    value: str


_NEEDS = (
    _Need("disk", "fencing", "resource-and-stonith"),
    _Need("disk", "on-io-error", "detach"),
    _Need("net", "protocol", "C"),
    _Need("net", "allow-two-primaries", "no"),
    # With any other value, DRBD discards data without asking the voters.
    _Need("net", "after-sb-0pri", "disconnect"),
    _Need("net", "after-sb-1pri", "disconnect"),
    _Need("net", "after-sb-2pri", "disconnect"),
    _Need("net", "rr-conflict", "disconnect"),
    _Need("options", "on-no-data-accessible", "io-error"),
)


class _Section(NamedTuple):
    """A pair of braces in drbd.conf(5)."""

    title: list[str]
    statements: list[list[str]]
    sections: list["_Section"]

    def named(self, *keywords: str) -> list["_Section"]:
        return [section for section in self.sections if section.title[0] in keywords]

    def options(self) -> dict[str, str]:
        """Return the options at any depth. An inner one overrides an outer one."""
        options = {name: " ".join(values) or "yes" for name, *values in self.statements}
        for section in self.sections:
            options |= section.options()
        return options


class Resource(NamedTuple):
    """A volume of a resource, as the files describe it for this node."""

    name: str
    minor: int
    options: Mapping[str, str]
    is_simple: bool
    """Whether the resource has two hosts and one volume."""

    @property
    def asks_polity(self) -> bool:
        handler = _HANDLER.fullmatch(self.options.get("fence-peer", ""))
        return handler is not None and shutil.which(handler[1], path=SYSTEM_PATH) is not None

    def is_at(self, device: str) -> bool:
        own = (f"/dev/drbd{self.minor}", self.options["device"].split()[0])
        return device in own or f"{device}/".startswith(f"/dev/drbd/by-res/{self.name}/")


def devices_below(source: str) -> list[str]:
    """Return the devices of DRBD that are this source, even while it is missing, or lie below it now."""
    if re.match(r"/dev/drbd(\d+$|/|_\w+$)", source):
        return [source]
    name = devices.kernel_name(source)
    if name.startswith("drbd"):
        return [f"/dev/{name}"]
    parts = devices.parts_of(name) if name else []
    return [device for part in parts for device in devices_below(f"/dev/{part}")]


def find(device: str) -> Resource:
    """Return the resource of a device. Raises Unfit."""
    host = os.uname().nodename
    dump = drbd.run("drbdadm", "dump", "--dry-run")  # or else it fails while an address is missing
    for resource in _resources(_parse(dump), host):
        if resource.is_at(device):
            return resource
    raise Unfit(
        f"no resource of DRBD has {device} in a section `on {host}`",
        hint="compare the mount with `drbdadm dump`, and name the device as /dev/drbdN",
    )


def find_supported(sources: Sequence[str]) -> Resource:
    """Return the resource of these mounts. Raises Unfit for a set-up that polity does not support."""
    if len(set(sources)) != 1 or devices_below(sources[0]) != [sources[0]]:
        raise Unfit(
            f"--fence disk needs one /dev/drbdN directly below all mounts, and not {', '.join(sources)}",
            hint="name that device in fstab, and put LVM or LUKS below DRBD; or choose another fence",
        )
    version = drbd.version()
    if not version.startswith("8.4."):
        raise Unfit(f"--fence disk needs DRBD 8.4, and the kernel has {version}", hint=_OTHER_FENCES)
    resource = find(sources[0])
    if not resource.is_simple or resource.options.get("meta-disk") != "internal":
        raise Unfit(
            f"--fence disk needs two hosts, one volume, `meta-disk internal` and no proxy in {resource.name}",
            hint=_OTHER_FENCES,
        )
    return resource


def flaws(resource: Resource) -> Iterator[Flaw]:
    """Yield what keeps DRBD from asking polity, now or after a boot. Raises Unfit."""
    adjust = f"run `drbdadm adjust {resource.name}`"
    lines = _lacking_lines({"fencing": "dont-care", **resource.options})
    if not resource.asks_polity:
        lines.append(f'handlers {{ fence-peer "{shutil.which("polity") or "polity"} service fence-peer"; }}')
    if lines:
        hint = (
            "merge that into its file in /etc/drbd.d on both nodes, with one section of each name, and "
            f"{adjust}. From then until `add` succeeds, a lost link freezes the writes"
        )
        yield Flaw(Effect.UNFIT, f"DRBD's resource {resource.name} lacks `{' '.join(lines)}`", hint)
    elif lines := _lacking_lines(_options_in_force(resource)):
        yield Flaw(Effect.UNFIT, f"DRBD runs {resource.name} without `{' '.join(lines)}`", adjust)


def guards_itself(resource: Resource) -> bool:
    """Return whether the resource has fencing or a quorum. Raises Unfit."""
    options = effective_options(resource)
    has_fencing = options.get("fencing", "dont-care") != "dont-care"
    return has_fencing or options.get("quorum", "off") != "off"


def effective_options(resource: Resource) -> dict[str, str]:
    """Return the kernel's options, completed by those in the files. Raises Unfit."""
    return {**resource.options, **_options_in_force(resource)}


def _options_in_force(resource: Resource) -> dict[str, str]:
    """Return the kernel's options. It has none for a disk or a connection that is not set up."""
    shown = _parse(drbd.run("drbdsetup", "show", "all", "--show-defaults")) if drbd.status() else _parse("")
    for section in shown.named("resource"):
        if section.title[1] == resource.name:
            return section.options()
    return {}


def _lacking_lines(options: Mapping[str, str]) -> list[str]:
    lacking: dict[str, list[str]] = {}
    for need in _NEEDS:
        if options.get(need.option, need.value) != need.value:
            lacking.setdefault(need.section, []).append(f"{need.option} {need.value};")
    return [f"{section} {{ {' '.join(lines)} }}" for section, lines in lacking.items()]


def _resources(config: _Section, host: str) -> Iterator[Resource]:
    for resource in config.named("resource"):
        shared: dict[str, str] = {}
        for section in (*config.named("common"), *resource.named("options", "net", "disk", "handlers")):
            shared |= section.options()
        hosts = resource.named("on")
        for own in (section for section in hosts if host in section.title[1:]):
            volumes = own.named("volume") or [own]
            is_simple = len(hosts) == 2 and len(volumes) == 1 and not own.named("proxy")
            for volume in volumes:
                options = shared | volume.options()
                if minor := re.search(r"minor (\d+)", options.get("device", "")):
                    yield Resource(resource.title[1], int(minor[1]), options, is_simple)


def _parse(text: str) -> _Section:
    """Read the output of `drbdadm dump` or `drbdsetup show`, which have checked the syntax."""
    open_sections = [_Section([], [], [])]
    words: list[str] = []
    for token in _TOKEN.findall(text):
        if token == "{":
            section = _Section(words, [], [])
            open_sections[-1].sections.append(section)
            open_sections.append(section)
            words = []
        elif token == ";":
            open_sections[-1].statements.append(words)
            words = []
        elif token == "}":
            open_sections.pop()
        elif not token.startswith("#"):
            words.append(token.strip('"'))
    return open_sections[0]
