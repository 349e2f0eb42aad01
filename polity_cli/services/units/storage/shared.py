"""Implements the `Storage` interface for shared SCSI disks. The holder's reservation remains after a stop."""

from collections.abc import Iterator
from contextlib import suppress
from math import inf
from typing import override

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import BadInput, PolityError, StillWorking, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.mounts import is_system_mount_point, point_of
from polity_cli.services.units.storage import devices, reservations, scsi
from polity_cli.services.units.storage.interface import Access, Condition, Storage
from polity_cli.services.units.storage.reservations import Key, ReservationTaken
from polity_cli.services.units.storage.scsi import ScsiDisk
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_word

_SEARCH_INTERVAL_S = 60.0
"""The interval between searches for the disks while they are healthy. A volume group may gain disks."""
_WHOLE_DISK_HINT = (
    f"a reservation covers the whole disk, so use a dedicated disk for this role; or {devices.OTHER_FENCES}"
)
_OWN_SESSION_HINT = (
    "make sure that each node has its own initiator name (/etc/iscsi/initiatorname.iscsi) and its "
    "own session with the storage"
)


class SharedDisks(Storage):
    """The SCSI disks below a service's mounts, which are fenced with persistent reservations."""

    def __init__(self, definition: Definition) -> None:
        self._definition = definition
        self._role_key = Key.of(definition.role)
        self._sources: list[str] = []
        self._disks: list[ScsiDisk] = []
        self._search_at_s = -inf

    # For commands and the inspection

    @override
    def admit(self, node: str) -> list[str]:
        """Check the disks. An unreserved one is tested with a temporary key, even with `--dry-run`."""
        disks = self._find_disks()
        for problem in self._other_uses(disks):
            raise BadInput(problem.text, hint=problem.hint)
        key = Key.of(self._definition.role, node)
        for disk in disks:
            reservation = reservations.reservation_of_role(disk, key)
            disk.check_support()
            if reservation is None:
                disk.check_registering(self._role_key.number)
            elif key.shares_node(reservation):
                disk.check_saving(reservation.key)
            elif disk.is_registered(reservation.key):
                raise Unfit(
                    f"{disk.path} cannot distinguish this node from the node that has reserved it",
                    hint=_OWN_SESSION_HINT,
                )
        return [
            f"{disk.path} loses its reservation when the storage restarts. Any node can then write to it "
            f"until the holder reserves it again, about {self.check_s:g} s later"
            for disk in disks
            if not disk.can_persist
        ]

    @override
    def problems(self) -> Iterator[ServiceProblem]:
        try:
            disks = self._find_disks()
        except Unfit:  # the supervisor's checks report this, and notice a recovery sooner
            return
        yield from self._other_uses(disks)

    @override
    def prove_refusal(self, node: str) -> list[str]:
        seen = []
        for disk in self._find_disks():
            reservation = reservations.reservation_of_role(disk, self._role_key)
            if reservation and Key.of(self._definition.role, node).shares_node(reservation):
                raise StillWorking(
                    f"the fence was not tested: {node} was the last to hold {self._definition.role}, and "
                    "still has the reservation",
                    hint="run this while another node holds the role. To move the role, run `polity "
                    f"transfer --to NODE {shell_word(self._definition.role)}`",
                )
            if reservation is None:
                raise Unfit(
                    f"{disk.path} has no reservation, so any node can write to it",
                    hint="check that the holder has --fence disk, and the same disk",
                )
            paths = disk.paths()
            for path in paths:
                if not scsi.refuses_writes(path):
                    raise Unfit(
                        f"{path} is reserved, but still accepts writes from {node}", hint=_OWN_SESSION_HINT
                    )
            over = "" if paths == [disk.path] else f", over {', '.join(paths)}"
            seen.append(f"{disk.path} refuses writes from {node}{over}")
        return seen

    @override
    def is_fenced(self) -> bool:
        return any(map(self._is_reserved, self._find_disks()))

    @override
    def unfence(self, session: Session) -> None:
        key = Key.of(self._definition.role, session.node)
        for disk in filter(self._is_reserved, self._find_disks()):
            disk.register(key.number)
            disk.clear(key.number)

    def _is_reserved(self, disk: ScsiDisk) -> bool:
        reservation = disk.reservation()
        return reservation is not None and self._role_key.shares_role(reservation)

    def _other_uses(self, disks: list[ScsiDisk]) -> Iterator[ServiceProblem]:
        """Yield what else on this node would lose these disks whenever another node holds the role."""
        points = {point_of(unit) for unit in self._definition.mounts}
        own = {devices.kernel_name(source) for source in self._sources}
        roles = _roles_by_disk(but=self._definition.role)
        for disk in disks:
            users = [f"the role {roles[disk.name]}"] if disk.name in roles else []
            for device, point in devices.uses_of(disk.name):
                if is_system_mount_point(point) or not (device in own or point in points):
                    users.append(point)
            if users:
                yield ServiceProblem(Effect.DOUBTFUL, f"{users[0]} is on {disk.path} too", _WHOLE_DISK_HINT)

    # For the supervisor

    @override
    def check_standby(self, client: Client) -> Condition:
        try:
            if boottime_s() >= self._search_at_s:
                for disk in self._find_disks():
                    disk.check_support()
            for disk in self._disks:
                reservations.reservation_of_role(disk, self._role_key)
        except Unfit:
            self._search_at_s = -inf
            raise
        return Condition()

    @override
    def take(self, access: Access, *, is_in_use: bool) -> None:
        take = reservations.take_in_use if is_in_use else reservations.take
        for disk in self._find_disks():
            take(disk, self._key(access), access)
            logger.info("%s has reserved %s", access.node, disk.path)

    @override
    def check_holder(self, access: Access) -> Condition:
        key = self._key(access)
        is_recent = boottime_s() < self._search_at_s
        with suppress(Unfit):
            if is_recent and all(reservations.is_held(disk, key) for disk in self._disks):
                return Condition()
        try:
            disks = self._find_disks(is_mounted=True)  # another disk may have got the name of a lost one
            lost = [disk for disk in disks if not reservations.is_held(disk, key)]
        except ReservationTaken:
            raise
        except (Unfit, OSError) as error:
            text = f"polity cannot check the reservation: {error}"
            return Condition((ServiceProblem(Effect.DOUBTFUL, text, scsi.UNREACHABLE_HINT),))
        return Condition(tuple(problem for disk in lost for problem in self._reserve_again(disk, access)))

    def _reserve_again(self, disk: ScsiDisk, access: Access) -> Iterator[ServiceProblem]:
        try:
            reservations.take_in_use(disk, self._key(access), access)
        except ReservationTaken:
            raise
        except PolityError as error:
            text = f"{disk.path} is no longer reserved for this node alone: {error}"
            yield ServiceProblem(
                Effect.UNGUARDED,
                text,
                "polity keeps trying to reserve it; check that this node can reach the disk and a quorum",
            )
        else:
            logger.warning(
                "the reservation keys of %s had changed, so %s has reserved it again", disk.path, access.node
            )

    def _key(self, access: Access) -> Key:
        return Key.of(self._definition.role, access.node, access.term)

    def _find_disks(self, *, is_mounted: bool = False) -> list[ScsiDisk]:
        """Find the disks again. If `is_mounted`, keep the known sources, since fstab may have been edited."""
        self._search_at_s = -inf
        if not (is_mounted and self._sources):
            self._sources = devices.sources_of(self._definition)
        names = devices.disks_below(self._definition, self._sources)
        if not names:
            raise Unfit(
                f"--fence disk cannot find a disk for {self._definition.text}", hint=devices.OTHER_FENCES
            )
        self._disks = [scsi.disk_named(name) for name in names]
        self._search_at_s = boottime_s() + _SEARCH_INTERVAL_S
        return self._disks


def _roles_by_disk(*, but: str) -> dict[str, str]:
    """Return the other roles of this node, by the kernel's names of their disks."""
    roles = {}
    for other in (service.definition() for service in ManagedService.all()):
        if other.role != but:
            with suppress(Unfit):
                for name in devices.disks_below(other, devices.sources_of(other)):
                    roles[name] = other.role
    return roles
