"""What is known about the work of the roles, and what `judge.py` makes of it. docs/json.md has the keys."""

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple, Self

from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import RoleUse
from polity_cli.run.pins import Pin
from polity_cli.run.slots.runs import SlotRun
from polity_cli.wire.report import Origin, WorkReport

HAND_OVER_S = 10
"""A vacancy with a standby is a hand-over for this long. Hooks need some seconds for one."""
FORGOTTEN_H = 4
"""A drain, pause or pin this old is a warning: longer than most maintenance, and shorter than a night."""
_COMMANDS: Mapping[str, str] = {
    Origin.TIMER: "`polity job add`",
    Origin.TIE: "`polity service add`",
    Origin.BLOCK: "program",
    Origin.RUN: "`polity run`",
}


class Reported(NamedTuple):
    """What a node reports of a role."""

    node: str
    work: WorkReport
    why_unfit: str = ""
    is_drained: bool = False


class SeatFacts(NamedTuple):
    """A role with one seat, or one seat of a role.

    `gone` are the words for a holder that Serf does not show alive, and `idle` is from `idle.py`. `log` and
    `runs` are newest first. `log` starts with `tenure`, or is empty.
    """

    name: str
    tenure: Tenure
    gone: str = ""
    idle: str | None = None
    log: Sequence[HistoryEntry] = ()
    runs: Sequence[SlotRun] = ()
    left_on: str | None = None
    """A node without the role, on which the work of an earlier term may still be."""
    pin: Pin | None = None

    @property
    def is_held(self) -> bool:
        """Whether a node holds the seat."""
        return not (self.tenure.is_vacant or self.tenure.is_paused)


class RoleFacts(NamedTuple):
    """`waiting` is None if the voters cannot tell. `unfit` says what speaks against each node.

    `drained` are the drained nodes on which a fit run would stand by.
    """

    role: str
    use: RoleUse | None
    seats: Sequence[SeatFacts]
    waiting: Sequence[str] | None = None
    unfit: Mapping[str, str] = {}
    drained: Sequence[str] = ()
    strays: Collection[str] = ()
    """The unfit nodes that cannot end their work."""
    reported: Sequence[Reported] = ()
    may_be_elsewhere: bool = False
    """Whether a living node sends no report, and so may have the role too."""

    @property
    def origin(self) -> str:
        """How the role was set up, as far as a node reports that."""
        origins = {it.work.origin for it in self.reported}
        return next((origin for origin in _COMMANDS if origin in origins), Origin.RUN)

    @property
    def command(self) -> str:
        """What sets the role up on a node, for a hint."""
        return _COMMANDS[self.origin]


class Level(StrEnum):
    ERROR = "error"
    """Work is not being done."""
    WARNING = "warning"


# Programs may unpack the next three tuples, so further facts are attributes, as in `os.stat_result`.


class _Problem(NamedTuple):
    level: Level
    kind: str
    role: str | None
    text: str
    hint: str


class Problem(_Problem):
    """`role` is None for a problem of the cluster. `hint` does no harm if it is typed as it stands."""

    node: str | None = None
    """The node that has the problem. Kind, role and node tell one problem from another."""

    def __new__(
        cls, level: Level, kind: str, role: str | None, text: str, hint: str, node: str | None = None
    ) -> Self:
        problem = super().__new__(cls, level, kind, role, text, hint)
        problem.node = node
        return problem

    def data(self) -> dict[str, object]:
        return self._asdict() | {"level": str(self.level), "node": self.node}


class _Service(NamedTuple):
    role: str
    state: str
    holders: Sequence[str]
    seats: int
    since: str | None
    standbys: Sequence[str] | None
    unfit: Mapping[str, str]
    drained_standbys: Sequence[str]


class Service(_Service):
    """`state` is running, starting, finished, paused, down, idle or crashing; held if there is no record."""

    is_up: bool | None = None
    """Whether a holder has seen the service up. None if a holder reports nothing."""
    members: Sequence[str] = ()
    restarts: int = 0
    pin: "Maintenance | None" = None

    def data(self) -> dict[str, object]:
        return self._asdict() | {
            "is_up": self.is_up,
            "members": list(self.members),
            "restarts": self.restarts,
        }


class _ScheduledJob(NamedTuple):
    role: str
    state: str
    line: str | None
    zone: str | None
    last: SlotRun | None
    next: str | None


class ScheduledJob(_ScheduledJob):
    """`state` is done, running, paused, unknown, failed, cut_off, missed or overrun."""

    last_success: str | None = None
    failures: int = 0
    """How many attempts in a row have failed."""
    nodes: Sequence[str] = ()
    """The nodes that report a schedule."""

    def data(self) -> dict[str, object]:
        more = {"last_success": self.last_success, "failures": self.failures, "nodes": list(self.nodes)}
        return self._asdict() | {"last": self.last and self.last.data(), **more}


class Maintenance(NamedTuple):
    """A drained node or a paused or pinned role. `since` is None if no answering voter knows the time."""

    name: str
    reason: str
    since: str | None


class Work(NamedTuple):
    """Errors come first among the `problems`. `held` and `vacant` are locks, and roles of `polity elect`."""

    problems: Sequence[Problem] = ()
    services: Sequence[Service] = ()
    jobs: Sequence[ScheduledJob] = ()
    held: Sequence[Service] = ()
    vacant: Sequence[str] = ()
    drained: Sequence[Maintenance] = ()
    paused: Sequence[Maintenance] = ()

    @property
    def pinned(self) -> list[Maintenance]:
        return [service.pin for service in self.services if service.pin is not None]

    @property
    def level(self) -> Level | None:
        return self.problems[0].level if self.problems else None

    @property
    def headline(self) -> str:
        """One sentence about the work."""
        errors = [problem for problem in self.problems if problem.level is Level.ERROR]
        roles = list(dict.fromkeys(problem.role or "no quorum can write" for problem in errors))
        if roles:
            return f"Work is not being done: {few(roles)}"
        services = sum(service.state not in ("finished", "paused", "starting") for service in self.services)
        counts = (services, "service"), (sum(job.state != "paused" for job in self.jobs), "job")
        what = " and ".join(f"{count} {noun}{'s' * (count > 1)}" for count, noun in counts if count)
        warnings = len(self.problems)
        subjects = list(dict.fromkeys(it.role or it.node or "the cluster" for it in self.problems))
        but = f"; {warnings} warning{'s' * (warnings > 1)} about {few(subjects)}" if warnings else ""
        states = {
            "starting": [it.role for it in self.services if it.state == "starting"],
            "paused": [it.name for it in self.paused],
            "pinned": [pin.name for pin in self.pinned],
            "drained": [it.name for it in self.drained],
        }
        other = " other" if self.paused or states["starting"] else ""
        parts = [f"All{other} work is being done: {what}" if what else "No service or job is known"]
        if other and not what:
            parts = []
        for state, found in states.items():
            if found:
                parts.append(f"{few(found)} {'are' if found[1:] else 'is'} {state}")
        return "; ".join(parts) + but

    def data(self) -> dict[str, object]:
        """For JSON."""
        return {
            "level": str(self.level or "ok"),
            "headline": self.headline,
            "problems": [problem.data() for problem in self.problems],
            "services": [service.data() for service in self.services],
            "jobs": [job.data() for job in self.jobs],
            "held": [held.data() for held in self.held],
            "vacant": list(self.vacant),
            "drained": [it._asdict() for it in self.drained],
            "paused": [it._asdict() for it in self.paused],
            "pinned": [pin._asdict() for pin in self.pinned],
        }


_MOST_NAMED = 3


def few(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MOST_NAMED} more" if len(names) > _MOST_NAMED else ""
    return ", ".join(names[:_MOST_NAMED]) + more
