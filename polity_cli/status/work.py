"""What is known about the work of the roles, and what `judge.py` makes of it. docs/json.md has the keys."""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import RoleUse
from polity_cli.run.slots.runs import SlotRun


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

    @property
    def is_held(self) -> bool:
        """Whether a node holds the seat."""
        return not (self.tenure.is_vacant or self.tenure.is_paused)


class RoleFacts(NamedTuple):
    """`waiting` is None if the voters cannot tell. `unfit` says why `only_if` fails on each node.

    `drained` are the drained nodes on which a fit run would stand by.
    """

    role: str
    use: RoleUse | None
    seats: Sequence[SeatFacts]
    waiting: Sequence[str] | None = None
    unfit: Mapping[str, str] = {}
    drained: Sequence[str] = ()


class Level(StrEnum):
    ERROR = "error"
    """Work is not being done."""
    WARNING = "warning"


class Problem(NamedTuple):
    """`role` is None for a problem of the cluster. `hint` does no harm if it is typed as it stands."""

    level: Level
    kind: str
    role: str | None
    text: str
    hint: str
    node: str | None = None
    """The node that has the problem. Kind, role and node tell one problem from another."""


class Service(NamedTuple):
    """`state` is running, starting, finished, paused, down, idle or crashing; held if there is no record."""

    role: str
    state: str
    holders: Sequence[str]
    seats: int
    since: str | None
    standbys: Sequence[str] | None
    unfit: Mapping[str, str]
    drained_standbys: Sequence[str]


class ScheduledJob(NamedTuple):
    """`state` is done, running, paused, unknown, failed, cut_off, missed or overrun."""

    role: str
    state: str
    line: str | None
    zone: str | None
    last: SlotRun | None
    next: str | None


class Maintenance(NamedTuple):
    """A drained node or a paused role. `since` is None if no answering voter knows the time."""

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
    def level(self) -> Level | None:
        return self.problems[0].level if self.problems else None

    @property
    def headline(self) -> str:
        """One sentence about the work."""
        errors = [problem for problem in self.problems if problem.level is Level.ERROR]
        roles = list(dict.fromkeys(str(problem.role) for problem in errors))
        if roles:
            return f"Work is not being done: {_few(roles)}"
        services = sum(service.state not in ("finished", "paused") for service in self.services)
        counts = (services, "service"), (sum(job.state != "paused" for job in self.jobs), "job")
        what = " and ".join(f"{count} {noun}{'s' * (count > 1)}" for count, noun in counts if count)
        warnings = len(self.problems)
        but = f", with {warnings} warning{'s' * (warnings > 1)}" if warnings else ""
        other = " other" if self.paused else ""
        parts = [f"All{other} work is being done: {what}" if what else "No service or job is known"]
        if self.paused and not what:
            parts = []
        for state, found in (("paused", self.paused), ("drained", self.drained)):
            if found:
                parts.append(f"{_few([it.name for it in found])} {'are' if found[1:] else 'is'} {state}")
        return "; ".join(parts) + but

    def data(self) -> dict[str, object]:
        """For JSON."""
        return {
            "level": str(self.level or "ok"),
            "headline": self.headline,
            "problems": [problem._asdict() | {"level": str(problem.level)} for problem in self.problems],
            "services": [service._asdict() for service in self.services],
            "jobs": [job._asdict() | {"last": job.last and job.last.data()} for job in self.jobs],
            "held": [held._asdict() for held in self.held],
            "vacant": list(self.vacant),
            "drained": [it._asdict() for it in self.drained],
            "paused": [it._asdict() for it in self.paused],
        }


_MOST_NAMED = 3


def _few(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MOST_NAMED} more" if len(names) > _MOST_NAMED else ""
    return ", ".join(names[:_MOST_NAMED]) + more
