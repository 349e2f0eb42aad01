"""Finds the physical disks under a service's mounts, even while its LVM and LUKS layers are inactive."""

import os
import re
import shutil
from collections.abc import Iterator, Sequence
from glob import glob

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import disks, mount_table
from polity_cli.services.units.resources.disks import LUKS, LVM, Layer
from polity_cli.services.units.resources.mounts import point_of
from polity_cli.system import systemd
from polity_cli.system.unit_files import read

SYS = "/sys"
ANSWER_S = 10.0
"""How long a program may wait for a disk."""
OTHER_FENCES = "add the service with --fence manual, or with --fence watchdog if the machine is never paused"
_VOLUME = re.compile(r"/dev/(?!mapper/)([^/]+)/[^/]+")
_LAYER_DEVICE_PATH = re.compile(r"/dev/([^/]+/|disk/by-(uuid/|label/|id/dm-))[^/]+")


def sources_of(definition: Definition) -> list[str]:
    """Return the device of each mount that has its own data.

    Raises Unfit, for example if a mount's source is not a block device.
    """
    points = [point_of(unit) for unit in definition.mounts]
    sources = []
    for unit in definition.mounts:
        source = disks.source_of(unit)
        is_on_resource = any(mount_table.is_within(source, point) for point in points)
        if source.startswith("/dev/"):
            sources.append(source)
        elif source != "tmpfs" and not is_on_resource:
            name = disks.common_name(source)
            raise Unfit(
                f"--fence disk cannot protect {unit}: {name} is not a block device", hint=OTHER_FENCES
            )
    return sources


def disks_below(definition: Definition, sources: Sequence[str]) -> list[str]:
    """Return the kernel's names of the lowest devices. The walk ends at multipath, DRBD and RAID.

    A device may be missing if an earlier layer can provide it. If two layers are independent, a missing disk
    of the second is therefore noticed only when its start fails. Raises Unfit.
    """
    layers = _layers_of(definition)
    result: list[str] = []
    for layer in layers:
        result += _devices_of(layer)
        if not result:
            raise _missing_device_error(f"the {layer.kind.title} {layer.name}")
    for source in sources:
        if name := kernel_name(source):
            result.append(name)
        elif not (layers and _LAYER_DEVICE_PATH.fullmatch(source)):
            result += _devices_below_inactive(source)
    return sorted({*_lowest_devices(name) for name in result})


def _layers_of(definition: Definition) -> list[Layer]:
    """Return the layers that the sample units among the resources open, the lowest first."""
    kinds = {LVM.sample: LVM, LUKS.sample: LUKS}
    names = (unit.removesuffix(".service").partition("@") for unit in definition.before_mounts)
    return [Layer(kinds[template], instance) for template, _, instance in names if template in kinds]


def _devices_below_inactive(source: str) -> list[str]:
    """Return the devices of a volume that some other unit opens, by the volume's name."""
    result = []
    if source.startswith("/dev/mapper/"):
        result = _devices_of(Layer(LUKS, os.path.basename(source)))
    if not result and (volume := _VOLUME.fullmatch(disks.common_name(source))):
        result = _devices_of(Layer(LVM, volume[1]))
    if not result:
        raise _missing_device_error(source)
    return result


def _devices_of(layer: Layer) -> list[str]:
    if layer.kind is LUKS:
        name = kernel_name(f"/dev/mapper/{layer.name}") or _find_by_label(layer.name)
        return [name] if name else []
    options = ("--readonly", "--noheadings", "--options=pv_name", f"--select=vg_name={layer.name}")
    paths = systemd.run(program("pvs", "lvm2"), *options, timeout_s=ANSWER_S).split()
    names = [kernel_name(path) for path in paths]
    if not all(names):
        raise _missing_device_error(f"a disk of the {layer.kind.title} {layer.name}")
    return names


def _find_by_label(label: str) -> str:
    """Find a device as the sample unit does. udev misses a label that another node has written."""
    try:
        path = systemd.run(program("findfs", "util-linux"), f"LABEL={label}", timeout_s=ANSWER_S)
    except Unfit:
        return ""
    return kernel_name(path.strip())


def _missing_device_error(what: str) -> Unfit:
    return Unfit(
        f"this node cannot find {what}",
        hint="attach the disk. For LVM or LUKS, list volume-group@NAME or luks-volume@NAME before the mount",
    )


def _lowest_devices(name: str) -> Iterator[str]:
    folder = _folder(name)
    if _has_btrfs_siblings(name):
        raise Unfit(
            f"--fence disk cannot protect the multi-device btrfs file system on {name}", hint=OTHER_FENCES
        )
    if os.path.exists(f"{folder}/partition"):
        yield from _lowest_devices(os.path.basename(os.path.dirname(os.path.realpath(folder))))
    elif name.startswith("dm-") and not is_multipath(name):
        for lower in parts_of(name):
            yield from _lowest_devices(lower)
    else:
        yield _multipath_above(name) or name


def _multipath_above(name: str) -> str:
    """Return the multipath device of which this disk is one path, or ""."""
    for holder in _related_devices(name, "holders"):
        if is_multipath(holder):
            return holder
    return ""


def _has_btrfs_siblings(name: str) -> bool:
    links = glob(f"{SYS}/fs/btrfs/*/devices/{name}")
    return any(len(os.listdir(os.path.dirname(link))) > 1 for link in links)


def uses_of(disk: str) -> Iterator[tuple[str, str]]:
    """Yield each device on a disk that this node uses, with its mount point or "swap". Raises OSError."""
    above = set(_devices_above(disk))
    by_number = {read(f"{_folder(name)}/dev").strip(): name for name in above}
    for entry in mount_table.own_entries():
        name = by_number.get(entry.number) or kernel_name(entry.source)
        if name in above:
            yield name, entry.point
    for line in read("/proc/swaps").splitlines():
        name = kernel_name(line.split()[0])
        if name in above:
            yield name, "swap"


def _devices_above(name: str) -> Iterator[str]:
    yield name
    partitions = map(os.path.dirname, glob("*/partition", root_dir=_folder(name)))
    for upper in (*partitions, *_related_devices(name, "holders")):
        yield from _devices_above(upper)


def kernel_name(path: str) -> str:
    """Return a name such as sda1 or dm-3, or "" if the path leads to no block device."""
    if not path.startswith("/dev/"):
        return ""
    name = os.path.basename(os.path.realpath(path))
    return name if os.path.exists(_folder(name)) else ""


def path_of(name: str) -> str:
    alias = read(f"{_folder(name)}/dm/name").strip()
    return f"/dev/mapper/{alias}" if alias else f"/dev/{name}"


def is_multipath(name: str) -> bool:
    return read(f"{_folder(name)}/dm/uuid").startswith("mpath-")


def parts_of(name: str) -> list[str]:
    """Return the devices directly below a mapped one."""
    return _related_devices(name, "slaves")


def program(name: str, package: str) -> str:
    """Return the path of a program. Raises Unfit."""
    path = shutil.which(name, path=disks.SYSTEM_PATH)
    if path is None:
        raise Unfit(f"--fence disk needs the program `{name}`", hint=f"install the package {package}")
    return path


def _related_devices(name: str, relation: str) -> list[str]:
    return sorted(glob("*", root_dir=f"{_folder(name)}/{relation}"))


def _folder(name: str) -> str:
    return f"{SYS}/class/block/{name}"
