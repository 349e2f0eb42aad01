"""Defines the input of `evaluation.py` (`RoleFacts`) and its result (`Work`).

The result types are part of the public API. docs/reference/json.md describes their JSON form.

*Work* means services and jobs.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.consensus.endings import Ending, ending_of
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import Leased
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations.holder_kinds import may_end_with_process
from polity_cli.core.wire.report import Origin, WorkReport
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.pins import Pin
from polity_cli.roles.run.reasons import ended_with
from polity_cli.roles.run.slots.runs import SlotRun
from polity_cli.roles.run.slots.slot_user import split_note

FORGOTTEN_H = 4
"""A drain, pause or pin causes a warning after this many hours.

That is longer than most maintenance, but shorter than a night.
"""
_SETUP_COMMANDS: Mapping[str, str] = {
    Origin.TIMER: "`polity job add`",
    Origin.TIE: "`polity service add`",
    Origin.BLOCK: "program",
    Origin.RUN: "`polity run`",
}


class Reported(NamedTuple):
    """One node's report about a role."""

    node: str
    work: WorkReport
    why_unfit: str = ""
    is_drained: bool = False
    """Whether the node is drained or leaving."""


class SeatFacts(NamedTuple):
    """A role with one seat, or one seat of a role.

    `gone` is the text to show if Serf does not list the holder as alive, and `idle` is an `IdleCause`. `log`
    and `runs` are newest first. `log` starts with `tenure`, or is empty.
    """

    name: str
    tenure: Tenure
    gone: str = ""
    idle: str | None = None
    log: Sequence[HistoryEntry] = ()
    runs: Sequence[SlotRun] = ()
    left_on: str | None = None
    """A node that no longer holds the role, but may still be running the service from an earlier term."""
    pin: Pin | None = None
    election_fault: str | None = None
    """The `ProblemKind` that `elections.py` has found."""
    lease: Leased | None = None
    """The latest lease of the seat, if it is elected with `--lease`."""
    port: int | None = None
    """The direct port of a holder whose agent does not answer."""
    is_kept: bool = False
    """Whether a holder that looks elected was found to have a kept or halted lock."""

    @property
    def is_held(self) -> bool:
        """Whether a node holds the seat."""
        return not (self.tenure.is_vacant or self.tenure.is_paused)

    def age_s(self, now_s: float) -> float:
        """Return how long the tenure has lasted.

        A tenure without a log was decided before the current voters were added, so it counts as old. So does
        one that was logged with a timestamp far in the future.
        """
        began_at = self.log[0].at if self.log else 0
        return abs(now_s - began_at)

    def reason_at(self, index: int) -> str:
        """Return the reason of an entry of the log, or "". The current tenure has the index 0.

        The voters that were asked may lack the reason of a vacancy, but not its exit code.
        """
        if index < len(self.log):
            entry = self.log[index]
            reason, _ = split_note(entry.reason)
            code = Tenure(entry.term, entry.holder, entry.claim).exit_code
        else:
            reason = ""
            code = self.tenure.exit_code
        if reason or code is None:
            return reason
        return ended_with(code)

    def ending_at(self, index: int) -> Ending:
        """Return how the run before an entry of the log has ended, according to `reason_at`."""
        return ending_of(self.reason_at(index))


class RoleFacts(NamedTuple):
    """Everything that `evaluation.py` knows about one role.

    `waiting` lists the standbys, or is None if the voters do not know them. `unfit` maps each node that is
    not eligible to the reason. `drained` lists the nodes that would be eligible standbys if they were not
    drained.
    """

    role: str
    use: RoleUse | None
    seats: Sequence[SeatFacts]
    waiting: Sequence[str] | None = None
    unfit: Mapping[str, str] = frozendict()
    drained: Sequence[str] = ()
    strays: Collection[str] = ()
    """The `unfit` nodes that cannot stop the service."""
    reported: Sequence[Reported] = ()
    may_be_elsewhere: bool = False
    """Whether a live node sends no report, so that the role may be set up there too."""
    view: View = View()

    @property
    def may_be_elected(self) -> bool:
        """Whether the role is recorded as an election, or not at all."""
        return self.use is None or self.use.kind is Kind.ELECTION

    def is_elected(self, seat: SeatFacts) -> bool:
        """Return whether a seat is held without a process: after an election, or as a kept lock."""
        return self.may_be_elected and seat.is_held and not may_end_with_process(seat.tenure)

    @property
    def origin(self) -> str:
        """How the role was set up, as far as a node reports that."""
        origins = {report.work.origin for report in self.reported}
        return next((origin for origin in _SETUP_COMMANDS if origin in origins), Origin.RUN)

    @property
    def command(self) -> str:
        """The command that sets the role up on a node, for use in hints."""
        return _SETUP_COMMANDS[self.origin]


class Level(StrEnum):
    """The severity of a `Problem`."""

    ERROR = "error"
    """A service or job is not running as it should, or its data is in danger."""
    WARNING = "warning"
    """Something needs attention, for example a service that has no standby."""


class ServiceState(StrEnum):
    RUNNING = "running"
    STARTING = "starting"
    """The service is not up yet, or the role is moving to another node."""
    STOPPED = "stopped"
    """The service is pinned, one of its resources is down, and nothing is starting."""
    FINISHED = "finished"
    """The command exited by itself with status 0."""
    PAUSED = "paused"
    DOWN = "down"
    IDLE = "idle"
    """A node holds the role, but nothing is running there."""
    CRASHING = "crashing"
    HELD = "held"
    """A node holds a role that is neither a service nor a job."""


class JobState(StrEnum):
    DONE = "done"
    RUNNING = "running"
    PAUSED = "paused"
    UNKNOWN = "unknown"
    """The job has not run yet, or no voter knows how it has ended."""
    FAILED = "failed"
    CUT_OFF = "cut_off"
    MISSED = "missed"
    OVERRUN = "overrun"


class Mirror(NamedTuple):
    """The mirrored disk of a service. `state` is a value of `MirrorState`."""

    resource: str
    state: str
    percent: int
    only_copy_on: str | None
    since: str | None


class Problem(NamedTuple):
    """An error or a warning, as `polity status` shows it.

    Together, `kind`, `role` and `node` identify a problem.

    Attributes:
        level (Level): Whether this is an error or a warning.
        kind (str): A stable identifier, such as "down" or "no_standby". Match this rather than `text`.
        role (str | None): The affected role, or None for a problem with a node or the whole cluster.
        text (str): A description for people. Its wording may change between versions.
        hint (str): What to do next. Commands in it are safe to run as written.
    """

    level: Level
    kind: str
    role: str | None
    text: str
    hint: str
    node: str | None = None
    """The affected node, if the problem is specific to one."""
    down_holder: str | None = None
    """The node that is down and still holds the role, if that is the problem."""

    def data(self) -> dict[str, object]:
        """Return a dictionary in the format of `polity status --json`."""
        return self._asdict() | {"level": str(self.level), "kind": str(self.kind)}


class Service(NamedTuple):
    """The state of a service, or of another role that a node holds.

    Attributes:
        role (str): The name of the role.
        state (str): "running", "starting", "stopped", "finished", "paused", "down", "idle" or "crashing".
            A role that is not a service is "held" or "idle".
        holders (Sequence[str]): The nodes that hold the role.
        seats (int): How many holders the role can have at once.
        since (str | None): When the holders last changed, in ISO 8601 format (UTC), if known.
        standbys (Sequence[str] | None): The nodes that are waiting to take over, or None if unknown.
        unfit (Mapping[str, str]): The nodes that are not eligible to take over, each with the reason.
        drained_standbys (Sequence[str]): The nodes that would be standbys if they were not drained.
        members (Sequence[str]): The virtual IPs and systemd units of a managed service.
        restarts (int): How often polity restarted a crashed unit in the last ten minutes.
        pin (Maintenance | None): The service's pin, if it is pinned.
        mirror (Mirror | None): The state of its DRBD mirror, if it has one.
        lease_s (int | None): The lease of a role that is elected with one, in seconds.
        lease_left_s (int | None): The seconds until the first lease of its holders expires.
    """

    role: str
    state: str
    holders: Sequence[str]
    seats: int
    since: str | None
    standbys: Sequence[str] | None
    unfit: Mapping[str, str]
    drained_standbys: Sequence[str]
    is_up: bool | None = None
    """Whether a holder reports that the service is up. None if a holder sends no report."""
    stopping_on: str | None = None
    """The node on which the service is still stopping. `state` is then `starting` or `paused`."""
    members: Sequence[str] = ()
    restarts: int = 0
    pin: Maintenance | None = None
    mirror: Mirror | None = None
    lease_s: int | None = None
    lease_left_s: int | None = None

    def data(self) -> dict[str, object]:
        """Return a dictionary in the format of `polity status --json`."""
        is_stopped = self.state == ServiceState.STOPPED
        fields = self._asdict()
        del fields["pin"]  # `Work` lists the pins
        return fields | {
            # The manual documents the values of `state`, and "stopped" is not one of them.
            "state": str(ServiceState.STARTING if is_stopped else self.state),
            "is_stopped": is_stopped,
            "members": list(self.members),
            "mirror": self.mirror and self.mirror._asdict(),
        }


class ScheduledJob(NamedTuple):
    """The state of a scheduled job.

    Attributes:
        role (str): The name of the job's role.
        state (str): "done", "running", "paused", "unknown", "failed", "cut_off" (interrupted), "missed",
            or "overrun" (still running when the next run is due).
        line (str | None): The cron schedule, if the job has one.
        zone (str | None): The time zone of the schedule, if known.
        last (SlotRun | None): The most recent run, if there is one.
        next (str | None): The next slot, or None if it is unknown or the job is paused.
        last_success (str | None): When the job last succeeded, in ISO 8601 format (UTC), if known.
    """

    role: str
    state: str
    line: str | None
    zone: str | None
    last: SlotRun | None
    next: str | None
    last_success: str | None = None
    failures: int = 0
    """How many attempts in a row have failed."""
    nodes: Sequence[str] = ()
    """The nodes that report a schedule."""

    def data(self) -> dict[str, object]:
        """Return a dictionary in the format of `polity status --json`."""
        return self._asdict() | {
            "state": str(self.state),
            "last": self.last and self.last.data(),
            "nodes": list(self.nodes),
        }


class Maintenance(NamedTuple):
    """A drained or leaving node, a paused role or a pinned service.

    Attributes:
        name (str): The name of the node or role.
        reason (str): The reason that the operator gave, or an empty string.
        since (str | None): When it began, in ISO 8601 format (UTC). None if no responding voter knows.
    """

    name: str
    reason: str
    since: str | None


class Work(NamedTuple):
    """The state of all services, jobs and other roles, as returned by `Polity.status`.

    Attributes:
        problems (Sequence[Problem]): All errors, followed by all warnings. In each group, a problem with
            the quorum comes first.
        services (Sequence[Service]): The services.
        jobs (Sequence[ScheduledJob]): The scheduled jobs.
        held (Sequence[Service]): The locks and elected roles that have a holder.
        vacant (Sequence[str]): The names of the locks and elected roles that have no holder.
        drained (Sequence[Maintenance]): The drained nodes.
        paused (Sequence[Maintenance]): The paused roles.
        down_nodes (Sequence[str]): The nodes that have failed in Serf, and the voters that have left it.
        leaving (Sequence[Maintenance]): The running nodes on which `polity leave` was run.

    Example:
        ```python
        work = polity.status()
        print(work.summary)
        for problem in work.problems:
            print(problem.level, problem.text)
        ```
    """

    problems: Sequence[Problem] = ()
    services: Sequence[Service] = ()
    jobs: Sequence[ScheduledJob] = ()
    held: Sequence[Service] = ()
    vacant: Sequence[str] = ()
    drained: Sequence[Maintenance] = ()
    paused: Sequence[Maintenance] = ()
    down_nodes: Sequence[str] = ()
    leaving: Sequence[Maintenance] = ()

    @property
    def pinned(self) -> list[Maintenance]:
        """The pinned services."""
        return [service.pin for service in self.services if service.pin is not None]

    @property
    def level(self) -> Level | None:
        """The level of the most severe problem, or None if there are no problems."""
        return self.problems[0].level if self.problems else None

    @property
    def headline(self) -> str:
        """A one-line summary of the services and jobs. Its opening words are stable."""
        if self.level is Level.ERROR:
            errors = [problem for problem in self.problems if problem.level is Level.ERROR]
            roles = dict.fromkeys(_subject(problem) for problem in errors)
            clauses = [f"Work is not being done: {few(list(roles))}"]
        else:
            clauses = [*self._describe_active_work(), *self._special_states(), *_warnings(self.problems)]
        if self.down_nodes:
            clauses.append(describe_down_nodes(self.down_nodes))
        return "; ".join(clauses)

    @property
    def summary(self) -> str:
        """The first line of `polity status`: a verdict on the whole cluster, with any bad news first."""
        if any(problem.kind == ProblemKind.NO_WRITES for problem in self.problems):
            down = f"; {describe_down_nodes(self.down_nodes)}" if self.down_nodes else ""
            return f"There is no quorum, because too few voters can write to disk{down}"
        if self.level is Level.ERROR:
            return self.headline
        clauses = list(self._bad_news())
        if not any(problem.down_holder for problem in self.problems):
            clauses += self._good_news(is_only_news=not clauses)
        # A special state starts with a name, which must keep its case.
        clauses[:1] = [first[0].upper() + first[1:] for first in clauses[:1]]
        return "; ".join([*clauses, *self._special_states()])

    def _bad_news(self) -> Iterator[str]:
        """Describe the risk to the quorum and the nodes that are down, and count the other warnings."""
        others = [problem for problem in self.problems if problem.kind != ProblemKind.NO_SPARE]
        if len(others) < len(self.problems):
            yield "one more failure would lose the quorum"
        holders = sorted({problem.down_holder for problem in others if problem.down_holder})
        if holders:
            roles = {problem.role for problem in others if problem.down_holder}
            verb = "holds" if len(holders) == 1 else "hold"
            yield f"{describe_down_nodes(holders)}, but still {verb} {_counted(len(roles), 'role')}"
        if other_nodes := [node for node in self.down_nodes if node not in holders]:
            yield describe_down_nodes(other_nodes)
        yield from _warnings([problem for problem in others if not problem.down_holder])

    def _good_news(self, *, is_only_news: bool) -> list[str]:
        if self.services or self.jobs:
            return [text[0].lower() + text[1:] for text in self._describe_active_work()]
        count = len(self.held)
        held = f"{count} roles are held" if count > 1 else f"{count or 'no'} role is held"
        return [f"no problems found: {held}" if is_only_news else held]

    def _describe_active_work(self) -> Iterator[str]:
        inactive_states = (
            ServiceState.FINISHED,
            ServiceState.PAUSED,
            ServiceState.STARTING,
            ServiceState.STOPPED,
        )
        services = sum(service.state not in inactive_states for service in self.services)
        jobs = sum(job.state != JobState.PAUSED for job in self.jobs)
        counts = [_counted(count, noun) for count, noun in ((services, "service"), (jobs, "job")) if count]
        is_some_work_waiting = self.paused or self._roles_in(ServiceState.STARTING, ServiceState.STOPPED)
        if counts and is_some_work_waiting:
            yield f"All other work is being done: {' and '.join(counts)}"
        elif counts:
            yield f"All work is being done: {' and '.join(counts)}"
        elif not is_some_work_waiting:
            yield "No service or job is known"

    def _roles_in(self, *states: ServiceState) -> list[str]:
        return [service.role for service in self.services if service.state in states]

    def _special_states(self) -> Iterator[str]:
        stopping = [service.role for service in self.services if service.stopping_on]
        names_by_state = {
            "starting": [role for role in self._roles_in(ServiceState.STARTING) if role not in stopping],
            "stopping": stopping,
            "stopped": self._roles_in(ServiceState.STOPPED),
            "paused": [pause.name for pause in self.paused],
            "pinned": [pin.name for pin in self.pinned],
            "drained": [drain.name for drain in self.drained],
            "leaving": [node.name for node in self.leaving],
        }
        for state, names in names_by_state.items():
            if names:
                verb = "is" if len(names) == 1 else "are"
                yield f"{few(names)} {verb} {state}"

    def data(self) -> dict[str, object]:
        """Return a dictionary in the format of `polity status --json`."""
        return {
            "level": str(self.level or "ok"),
            "headline": self.headline,
            "summary": self.summary,
            "problems": [problem.data() for problem in self.problems],
            "services": [service.data() for service in self.services],
            "jobs": [job.data() for job in self.jobs],
            "held": [held.data() for held in self.held],
            "vacant": list(self.vacant),
            "drained": [drain._asdict() for drain in self.drained],
            "leaving": [node._asdict() for node in self.leaving],
            "paused": [pause._asdict() for pause in self.paused],
            "pinned": [pin._asdict() for pin in self.pinned],
        }


_MAX_NAMES = 3


def few(names: Sequence[str]) -> str:
    """Join the first few names, and append a count of the rest."""
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(names[:_MAX_NAMES]) + more


def describe_down_nodes(nodes: Sequence[str]) -> str:
    """Return a clause such as "node db1 is down", for one node or more."""
    return f"node {nodes[0]} is down" if len(nodes) == 1 else f"nodes {few(nodes)} are down"


def _subject(error: Problem) -> str:
    """Return what the headline lists for an error."""
    if error.kind == ProblemKind.SHARED_LEASE:
        return "no role can fail over"
    return error.role or "no quorum can write"


def _warnings(problems: Sequence[Problem]) -> list[str]:
    return [_counted(len(problems), "warning")] if problems else []


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
