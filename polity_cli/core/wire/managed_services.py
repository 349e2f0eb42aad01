"""Adds a supervisor's inspection results to the report, and detects roles that share a disk or address.

The report's keys keep their original names: `work` is a service or job, its `members` are its resources, and
`flaws` are its problems. `Origin.TIE` marks a managed service.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, StrEnum, auto
from typing import NamedTuple

from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.report import NodeReport, Origin, WorkReport

ACTIVE_UNITS = "active_units"
"""The topic of `transport/questions.py` that asks an agent which of some units are active on its machine."""
RUNS_POLITY = r"\bpolity(_cli)? (run|service) "
"""A pattern for the ExecStart= of a unit that asks for a role by itself."""


class Effect(StrEnum):
    """The consequence of a `ServiceProblem` for its node."""

    UNGUARDED = "unguarded"
    """A resource can start on the node even if the node does not hold the role."""
    UNFIT = "unfit"
    """The node cannot start the resources, so it is not eligible to take over."""
    DOUBTFUL = "doubtful"
    """One of the two effects above may apply, now or after a reboot."""
    UNWRITABLE = "unwritable"
    """A mounted file system is read-only, full or has failed."""
    LOW_SPACE = "low_space"
    """A mounted file system is nearly full."""


class ServiceProblem(NamedTuple):
    """A problem with a managed service on one node. A later version may send an unknown `effect`."""

    effect: str
    text: str
    hint: str


class Disk(NamedTuple):
    """What a mount unit mounts. `source` is its What=. `uuid` is empty if the node cannot read one."""

    unit: str
    source: str = ""
    uuid: str = ""

    @property
    def is_share(self) -> bool:
        """Whether this is a network file system, such as NFS or SMB."""
        return ":/" in self.source or self.source.startswith("//")


class Findings(NamedTuple):
    problems: tuple[ServiceProblem, ...] = ()
    disks: tuple[Disk, ...] = ()
    account_ids: tuple[str, ...] = ()

    def added_to(self, work: WorkReport) -> WorkReport:
        return work._replace(
            flaws=tuple(f"{problem.effect} {problem.text}" for problem in self.problems),
            flaw_hints=tuple(problem.hint for problem in self.problems),
            disk_sources=tuple(disk.source for disk in self.disks),
            account_ids=self.account_ids,
            disk_uuids=tuple(disk.uuid for disk in self.disks),
        )


def managed_services_by_role(
    reports: Mapping[str, NodeReport], *, only_running: bool = False
) -> dict[str, dict[str, WorkReport]]:
    """Return the managed services by role and node.

    Those with a stopped supervisor are included unless `only_running` is set, because they start again at the
    next boot.
    """
    services: dict[str, dict[str, WorkReport]] = {}
    for node, report in reports.items():
        for work in report.work:
            if work.origin == Origin.TIE and (work.is_running or not only_running):
                services.setdefault(work.role, {})[node] = work
    return dict(sorted(services.items()))


def problems_in(work: WorkReport) -> Iterator[ServiceProblem]:
    for problem, hint in zip(work.flaws, work.flaw_hints, strict=False):
        effect, _, text = problem.partition(" ")
        yield ServiceProblem(effect, text, hint)


def disks_in(work: WorkReport) -> list[Disk]:
    """Return a disk for each mount. Until its agent has inspected them, a node reports only the units."""
    units = [member for member in work.members if member.endswith(".mount")]
    if len(units) == len(work.disk_sources) == len(work.disk_uuids):
        return list(map(Disk, units, work.disk_sources, work.disk_uuids, strict=True))
    return [Disk(unit) for unit in units]


class Match(Enum):
    """How likely it is that two resources are the same disk or address."""

    SAME = auto()
    LIKELY = auto()
    """Their names agree, and nothing tells them apart."""
    UNLIKELY = auto()
    """Only the mount points agree, but one disk may have two names."""
    SEPARATE = auto()


def compare(one: Disk, other: Disk) -> Match:
    """Compare two disks by the best identifier that both have: UUID, source or mount point."""
    has_same_point = one.unit == other.unit
    if one.uuid and other.uuid:
        return Match.SAME if one.uuid == other.uuid else Match.SEPARATE
    if not (one.source and other.source):
        return Match.LIKELY if has_same_point else Match.SEPARATE
    if one.source != other.source:
        return Match.UNLIKELY if has_same_point else Match.SEPARATE
    if one.is_share:
        return Match.SAME
    # A bare word, such as tmpfs or overlay, names no particular disk.
    return Match.LIKELY if has_same_point or "/" in one.source else Match.SEPARATE


class Overlap(NamedTuple):
    """A mount or an address of one role that another role has, or may have."""

    member: str
    match: Match
    is_allowed: bool = False
    is_share: bool = False

    @property
    def is_conflict(self) -> bool:
        return self.match in (Match.SAME, Match.LIKELY) and not self.is_allowed

    @property
    def text(self) -> str:
        return (
            f"the disk of {self.member}" if self.member.endswith(".mount") else f"the address {self.member}"
        )


class RoleResources(NamedTuple):
    """The disks and addresses of one role, on all its nodes."""

    disks: list[Disk]
    ips: set[str]
    is_fenced: bool

    @staticmethod
    def of(reports: Iterable[WorkReport]) -> RoleResources:
        works = list(reports)
        disks = {*disks_in(work) for work in works}
        return RoleResources(
            disks=sorted(disk for disk in disks if not any(_has_more_detail(other, disk) for other in disks)),
            ips={member.partition("/")[0] for work in works for member in work.members if "/" in member},
            is_fenced=any(work.fence != Fence.NONE for work in works),
        )

    def overlaps(self, other: RoleResources) -> Iterator[Overlap]:
        for ip in sorted(self.ips & other.ips):
            yield Overlap(ip, Match.SAME)
        # `--fence none` declares a file system that several nodes may mount.
        is_allowed = not (self.is_fenced or other.is_fenced)
        for disk in self.disks:
            for theirs in other.disks:
                match = compare(disk, theirs)
                if match is not Match.SEPARATE:
                    yield Overlap(disk.unit, match, is_allowed, disk.is_share)


def _has_more_detail(one: Disk, other: Disk) -> bool:
    """Return whether `one` is the same disk as `other`, with more fields filled in.

    For a disk on LVM, only the holder can read the UUID.
    """
    return one != other and other in (Disk(one.unit), Disk(one.unit, one.source))
