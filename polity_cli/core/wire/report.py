"""Defines a node's status report, which covers the node and each service and job that is set up on it.

Registers determine who may run a service, while reports describe what is actually happening. A report never
decides who holds a role.

A report is a map with named keys, so adding a key needs no new version. Readers ignore unknown keys, and use
the default for a value with the wrong type or size.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Any, NamedTuple

from polity_cli.system.disks import HUNG_S

REPORT, TELL, CLEAR = "report", "tell", "clear"
"""The topics of `transport/questions.py`: to read a report, to add to it, and to remove a role from it."""
QUORUM_ENDS = "quorum_ends"
"""A key in a REPORT question. With it, a voter that is shutting down asks the node to stop its services."""
STEADY_S = 5.0
"""A start has succeeded once the service has been up this long. Most servers read their files sooner."""
LONGEST_START_S = 600
"""A service that is not up after this time counts as hung. A database may need minutes to recover."""
MOST_WORK = 2000
MOST_HALTS = 10_000
"""More might not fit into an answer, and the whole report would be lost."""
_LOW_SHARE = 0.05
_LOW_BYTES = 1 << 30
"""A disk is nearly full below both, so that neither a small nor a huge disk causes a needless warning."""
_LONGEST_TEXT = 400
_MAX_LIST_ITEMS = 64
_MAX_KILLS = 20
_MAX_NUMBER = 2**63
_MAX_TIME = 2e11
"""The highest Unix time that is accepted, which is just below the limit of `datetime`."""
_LONGEST_NAME = 100
_PUBLIC_OPTIONS = (
    *("--user", "--with", "--prefer", "--restarts", "--stop-timeout", "--retries", "--retry-delay"),
    *("--health-interval", "--health-timeout", "--health-retries", "--health-start-period", "--lease"),
    *("--start-within", "--max-runtime", "--stop-signal", "--check", "--grace", "--kill-grace", "--linger"),
)
"""The options whose values are not secret.

Any other value is sent only as a hash, although guesses can be tested against it.
"""
_VARIABLE_DIGITS = 2
"""How many hexadecimal digits of the hash of an --env value are sent and compared.

With 8 bits, one wrong password in 256 matches too. A match therefore confirms no guess, but an outdated
password still shows almost always.
"""


class Origin(StrEnum):
    """How a role was set up on a node."""

    RUN = "run"
    """By `polity run`."""
    BLOCK = "block"
    """By a program that uses the Python library."""
    TIE = "tie"
    """By `polity service add`."""
    TIMER = "timer"
    """By `polity job add`."""


class Phase(StrEnum):
    """The state of a service on one node."""

    STANDBY = "standby"
    UNFIT = "unfit"
    STARTING = "starting"
    UP = "up"
    STOPPING = "stopping"
    BLOCKED = "blocked"
    STOPPED = "stopped"
    """An operator has stopped a resource of the managed service."""
    ENDED = "ended"
    """No process for the role is left on the node."""


class ShutdownStage(StrEnum):
    """How far the shutdown of a machine has progressed."""

    NONE = ""
    STOPPING_UNITS = "units"
    """systemd is stopping the services and jobs, which it does before it stops the agent."""
    STOPPING_AGENT = "agent"


class ShutdownNotice(StrEnum):
    """What an agent tells its services about a shutdown. A notice expires unless the agent repeats it."""

    NODE = "node"
    """This machine is shutting down."""
    QUORUM = "quorum"
    """So many other machines are shutting down that the quorum is about to be lost."""

    @property
    def text(self) -> str:
        if self is ShutdownNotice.NODE:
            return "the node is shutting down"
        return "too many voters are shutting down"


class LostQuorum(NamedTuple):
    """Records that a node stopped the service of `term` at the Unix time `at`, for lack of a quorum."""

    term: int
    at: int

    @property
    def text(self) -> str:
        return f"{self.term} {self.at}"

    @staticmethod
    def of(text: str) -> LostQuorum | None:
        """Parse the format of the `text` property. Returns None for anything else."""
        term, _, at = text.partition(" ")
        if not (term.isdecimal() and at.isdecimal() and int(at) < _MAX_TIME):
            return None
        return LostQuorum(int(term), int(at))


class Halt(NamedTuple):
    """Records that a node keeps a seat in `term`, because its `--keep-on-failure` command did not succeed."""

    seat: str
    term: int
    why: str

    @property
    def text(self) -> str:
        return f"{self.term}\t{self.seat}\t{self.why}"  # a role's name has no control characters

    @staticmethod
    def of(text: str) -> Halt | None:
        """Parse the format of the `text` property. Returns None for anything else."""
        term, _, rest = text.partition("\t")
        seat, _, why = rest.partition("\t")
        return Halt(seat, int(term), why) if term.isdecimal() and seat else None


class WorkReport(NamedTuple):
    """A service or a job on one node. Times that must outlast a boot are Unix times by the node's clock."""

    role: str = ""
    kind: str = ""
    origin: str = ""
    command: str = ""
    """A hash of the command. The command itself is never sent to other nodes."""
    lease_s: int = 0
    seats: int = 1
    members: tuple[str, ...] = ()
    fence: str = ""
    prefer: str = ""
    priority: int = 0
    """This comes from the node's own [roles.ROLE] table, so it is not part of the definition."""
    flaws: tuple[str, ...] = ()
    flaw_hints: tuple[str, ...] = ()
    disk_sources: tuple[str, ...] = ()
    disk_uuids: tuple[str, ...] = ()
    """`managed_services.py` writes and reads these four."""
    account_ids: tuple[str, ...] = ()
    """The uids and gids that the service uses on its disks. See `accounts.py`."""
    mirror: str = ""
    """The DRBD resource that --fence disk protects. `mirrors.py` defines its states."""
    mirror_state: str = ""
    mirror_percent: int = 0
    mirror_obstacle: str = ""
    """Why the service could not start on this node's replica."""
    only_copy_on: str = ""
    only_copy_at: int = 0
    """The node with the only current copy, according to the voters, and since when."""
    mirror_out_of_sync_kib: int = 0
    """How much data differs between two copies that are both up to date, as `drbdadm verify` has found."""
    mirror_disk_match: str = ""
    """Whether the attached disk is the one with the only current copy. See `mirrors.DiskMatch`."""
    options: tuple[str, ...] = ()
    """The options that `add` stored, as encoded by `described`."""
    line: str = ""
    zone: str = ""
    user: str = ""
    """The owner of a job's crontab, or who last started it with `polity run`. A systemd timer has none."""
    scheduled_at: int = 0
    """Since when the node has this cron line and time zone."""
    called_at: int = 0
    """When a run of the job last started on the node, whether or not it won."""
    succeeded_at: int = 0
    slots: tuple[str, ...] = ()
    """The due, the latest and the next slot of an added job, for a reader that lacks its time zone."""
    with_service: str = ""
    children_ended_in: str = ""
    """The latest slot, with its attempt, in which polity had to stop processes that the job left behind."""
    stuck_in: str = ""
    """The latest slot, with its attempt, whose run had to wait for a process that polity cannot kill."""
    retries: int = 0
    retry_delay_s: float = 0.0
    start_within_s: float = 0.0
    """The job's --start-within, or 0 if it has none."""
    phase: str = ""
    """Empty for a job, and while the agent cannot know."""
    phase_s: float = 0.0
    why: str = ""
    """The cause of the phases UNFIT and BLOCKED."""
    without_mount: tuple[str, ...] = ()
    """A service and a mount unit, while the service runs without that mount, or has files hidden under it."""
    is_down: bool = False
    """Whether a resource is down under a pin or during a `--with` job, and nothing is starting.

    With this or `without_mount`, the phase is STARTING.
    """
    left_stopped: tuple[str, ...] = ()
    """After an unpin: the services that the supervisor does not start while a `--with` job is running."""
    missing_layer: str = ""
    """Under a pin: the first unit that is not up, among the mounts and the units before them."""
    is_unit_stopping: bool = False
    """Whether the holder waits for a `systemctl stop`. The phase is STARTING until that has finished."""
    has_stopped: bool = False
    """Whether the stop is verified. The phase stays STOPPING until a quorum has released the work lock."""
    running_service: str = ""
    """Under a pin: the first service after the mounts that is running, starting or stopping."""
    lacks_address: bool = False
    """Under a pin: whether a virtual IP is missing from its network interface."""
    seat: str = ""
    term: int = 0
    failure: str = ""
    """Why the last start on this node has failed."""
    mounted_beside: str = ""
    """A node that had the work lock while this node had the disk mounted. It stays until `polity clear`."""
    restarts: int = 0
    """How often the holder has restarted a crashed resource in the last ten minutes."""
    is_pinned: bool = False
    """Whether the service stays here without a quorum. The node then has no deadline, and is not reset."""
    pin_reason: str = ""
    lock_term: int = 0
    """The latest term of the work lock whose pin state the node has applied."""
    killed_at: int = 0
    """When this supervisor last had to kill its service."""
    kills: tuple[str, ...] = ()
    """When the service was killed on this node, including earlier boots. Read it with `latest_kills`."""
    needs_quorum: bool = False
    """Whether voters that shut down should wait for this supervisor."""
    lost_quorums: tuple[str, ...] = ()
    """The node's latest stops of the service for lack of a quorum, oldest first. See `LostQuorum`."""
    blocks_starts: bool = False
    """Whether a pin that blocks starts is in effect on the node."""
    started_by: tuple[str, ...] = ()
    """Under a pin that allows starts: the other units that can start one of the services."""
    is_provisional: bool = False
    """Whether `polity service add` may still undo an adoption, and leave the resources running unmanaged."""
    reload_error: str = ""
    version: str = ""
    """The version of the supervisor, which may be older than the node's agent."""

    @property
    def is_running(self) -> bool:
        """Whether a process for this service is connected to the agent."""
        return self.phase not in ("", Phase.ENDED)

    @property
    def may_be_active(self) -> bool:
        """Whether any part of the service may be running on the node."""
        if self.phase == Phase.STOPPING:
            return not self.has_stopped
        return self.phase in (Phase.STARTING, Phase.UP, Phase.BLOCKED)

    @property
    def is_starting(self) -> bool:
        """Whether the service is starting, and needs no operator action to come up."""
        return self.phase == Phase.STARTING and not (self.is_down or self.without_mount)

    @property
    def has_withdrawn(self) -> bool:
        """Whether the process has exited or the service was stopped.

        The node is then not a standby, even if the queue still lists it.
        """
        return self.phase in (Phase.ENDED, Phase.STOPPED)

    def data(self) -> dict[str, object]:
        return _without_defaults(self)

    @staticmethod
    def of(data: object) -> WorkReport:
        return WorkReport(**_valid_fields(data, WorkReport._field_defaults))


class NodeReport(NamedTuple):
    """A node's status. The disk and configuration fields come from the agent's latest inspection."""

    version: str = ""
    clock_at: float = 0.0
    zone: str = ""
    is_stale: bool = False
    """Whether the requester asked for a more recent inspection, which is still in progress."""
    pending_s: float = 0.0
    """How long the inspection under way has waited for the disk."""
    write_error: str = ""
    free_bytes: int = 0
    size_bytes: int = 0
    config_error: str = ""
    notify_error: str = ""
    """Why the agent cannot deliver notifications."""
    heartbeat_error: str = ""
    """Why the agent's requests to `heartbeat_url` keep failing."""
    work: tuple[WorkReport, ...] = ()
    shutdown: str = ""
    """A `ShutdownStage`."""
    reloaded_at: float = 0.0
    """When the agent began its latest successful reload; 0 if it has had none."""
    serf_down_s: float = 0.0
    """How long the agent has been unable to reach its Serf agent; 0 if it can."""
    is_leaving: bool = False
    """Whether `polity leave` has been run on the node. The gossip about its tag may be late."""
    replaceable_voters: tuple[str, ...] = ()
    """The replaceable voters, for nodes that joined after one had died and so never saw its tags."""
    delays_shutdown: bool = False
    """Whether the agent would delay a shutdown while its vote is needed. That takes systemd and root."""
    halts: tuple[str, ...] = ()
    """The node's halts, newest first, including any that were lifted moments ago. See `Halt`."""
    on_probation: tuple[str, ...] = ()
    """The nodes that this agent saw being replaced as unable to vote (`membership/voter_health.py`)."""
    suspended: tuple[str, ...] = ()
    """The seats whose commands are suspended on a terminal."""
    http_error: str = ""
    """Why the agent does not listen at the address in [http]."""
    needs_token: bool = False
    """Whether `polity init` or `polity join` has set the node up, and nobody has accepted its open Serf."""
    guarded_units: tuple[str, ...] = ()
    """The units that cannot start on the node, because they were removed or dropped from a service."""

    @property
    def disk_fault(self) -> str:
        """Why the node cannot write, or ""."""
        if self.pending_s >= HUNG_S:
            return f"its disk hangs: a write has waited for over {HUNG_S:g} s"
        return self.write_error

    @property
    def is_disk_low(self) -> bool:
        """Whether the disk of the ledger is nearly full."""
        return self.free_bytes < min(_LOW_SHARE * self.size_bytes, _LOW_BYTES)

    @property
    def fault(self) -> str:
        """Why the node should not run any service or job, or ""."""
        return self.disk_fault or (self.config_error and "its configuration has an error")

    def halts_by_seat(self) -> dict[str, Halt]:
        """Return the newest halt of each seat."""
        return {halt.seat: halt for halt in map(Halt.of, reversed(self.halts)) if halt}

    def data(self) -> dict[str, object]:
        return _without_defaults(self) | {"work": [work.data() for work in self.work]}

    @staticmethod
    def of(data: Mapping[str, Any]) -> NodeReport:
        listed = data.get("work")
        work = map(WorkReport.of, listed[:MOST_WORK] if isinstance(listed, list) else ())
        fields = _valid_fields(data, NodeReport._field_defaults)
        return NodeReport(**fields)._replace(work=tuple(item for item in work if item.role))


class OptionValue(NamedTuple):
    """A reported option value. Nodes are compared by `digest`. `text` is empty if it may be a secret."""

    digest: str
    text: str


def described(options: Mapping[str, Sequence[str]]) -> tuple[str, ...]:
    """Turn the values of each option into `WorkReport.options`. All versions must compute the same hash."""
    entries = []
    for name, values in options.items():
        digest = hashlib.sha256("\0".join([name, *values]).encode(errors="surrogateescape")).hexdigest()
        text = " ".join(values) if name in _PUBLIC_OPTIONS else ""
        if not any(values):
            text = "set"
        entry = f"{name[:_LONGEST_NAME]}={digest[:8]} {text}"
        entries.append(entry.encode(errors="replace").decode()[:_LONGEST_TEXT])
    return tuple(entries)


def with_short_variable_hashes(entries: Iterable[str]) -> tuple[str, ...]:
    """Shorten the hashes of the --env values among these results of `described`, for use in a report."""
    shortened = []
    for entry in entries:
        name, _, value = entry.partition("=")
        is_variable = name.partition(" ")[0] == "--env"
        shortened.append(f"{name}={value[:_VARIABLE_DIGITS]} " if is_variable else entry)
    return tuple(shortened)


def options_of(work: WorkReport) -> dict[str, OptionValue]:
    """Undo `described`, as far as that is possible."""
    options = {}
    for entry in work.options:
        name, _, value = entry.partition("=")
        digest, _, text = value.partition(" ")
        options[name] = OptionValue(digest, text)
    return options


def latest_kills(times: Iterable[str]) -> tuple[str, ...]:
    """Return the latest of these Unix times, oldest first, without duplicates and invalid entries."""
    valid = [text for text in set(times) if text.isdecimal() and 0 < float(text) < _MAX_TIME]
    return tuple(sorted(valid, key=float)[-_MAX_KILLS:])


def _without_defaults(report: WorkReport | NodeReport) -> dict[str, object]:
    return {key: value for key, value in report._asdict().items() if value != report._field_defaults[key]}


def _valid_fields(data: object, defaults: Mapping[str, object]) -> dict[str, Any]:
    result: dict[str, Any] = {}
    for key, value in data.items() if isinstance(data, dict) else ():
        match defaults.get(key), value:
            case str(), str():
                result[key] = value[:_LONGEST_TEXT]
            case tuple(), list() | tuple():
                items = value[: MOST_HALTS if key == "halts" else _MAX_LIST_ITEMS]
                result[key] = tuple(text[:_LONGEST_TEXT] for text in items if isinstance(text, str))
            case (int(), int()) | (float(), int() | float()):
                if 0 <= value < (_MAX_TIME if key.endswith(("_at", "_s")) else _MAX_NUMBER):
                    result[key] = value
    return result
