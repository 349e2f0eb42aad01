"""Defines the options of a run, and the timing limits that its command must observe."""

import signal
from math import ceil, inf
from typing import NamedTuple

from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.slot import NO_SLOT
from polity_cli.core.consensus.tenure import MANUAL, OTHER_USER, Tenure
from polity_cli.core.consensus.uses import Kind
from polity_cli.errors import BadInput
from polity_cli.hints import Hint
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.system.clock import DAY_S

QUERY_TIMEOUT_S = 5.0
"""The usual time limit of a query that a run sends to the voters."""
LINGER_S = 30.0
"""The default for --linger.

It is long enough to send mail, and short enough that a job that runs every minute and leaves a daemon behind
does not overrun.
"""
RETRY_DELAY_S = 60.0
"""The default for --retry-delay: enough for a database to restart, but shorter than most job intervals."""
MAX_CLOCK_RATE_RATIO = 1.1 / 0.9
"""The largest ratio between two clocks' rates. Linux may slew each by up to 10% (adjtimex(2))."""


class Bounds(NamedTuple):
    """The timing of a run: the confirmation interval, the grace period, and the delay from TERM to KILL."""

    check_s: float = 5.0
    grace_s: float = 30.0
    kill_grace_s: float = 10.0
    given_lease_s: int = 0
    """The lease that the other bounds were derived from; 0 if the lease is derived from them."""
    added_lease_s: int = 0
    """Extra time that other nodes wait, so that a watchdog can reset this machine."""

    @staticmethod
    def of_lease(lease_s: int) -> Bounds:
        """Derive bounds from a lease. With worst-case clock drift, 13% of it remains for the watchdog."""
        return Bounds(lease_s / 10, 6 * lease_s / 10, lease_s / 10, lease_s)

    @staticmethod
    def of(
        lease_s: float | None, check_s: float | None, grace_s: float | None, kill_grace_s: float | None
    ) -> Bounds:
        """Return the bounds for the library's arguments, where None means the default. Raises BadInput."""
        values = {"check_s": check_s, "grace_s": grace_s, "kill_grace_s": kill_grace_s}
        given = {name: value for name, value in values.items() if value is not None}
        for name, value in given.items():
            if not 0 < value <= DAY_S:
                raise BadInput(f"{name} must be above 0 and at most {DAY_S} seconds, not {value!r}")
        if lease_s is None:
            bounds = Bounds()._replace(**given)  # type: ignore[arg-type]
            bounds.check()
            return bounds
        if given:
            raise BadInput(f"lease_s cannot be combined with {next(iter(given))}", hint="pass only lease_s")
        if not 1 <= lease_s <= DAY_S or lease_s % 1:
            raise BadInput(f"lease_s must be a whole number of seconds from 1 to {DAY_S}, not {lease_s!r}")
        return Bounds.of_lease(int(lease_s))

    @property
    def longest_s(self) -> float:
        """How long a command may keep running after its role is lost."""
        return self.grace_s + self.kill_grace_s

    @property
    def heartbeat_s(self) -> float:
        """The heartbeat interval. A 1 s lease uses a shorter one, to leave time for a `Renew`."""
        if not self.given_lease_s:
            return self.check_s
        heartbeats_per_lease = 4 if self.given_lease_s > 1 else 8
        return self.given_lease_s / heartbeats_per_lease

    @property
    def wait_limit_s(self) -> float:
        """How long heartbeats may fail, or be late on a broken connection, before a `Renewer` starts."""
        return self.grace_s / 12

    @property
    def slack_s(self) -> float:
        """How long after a confirmation the next one can still wait for other holders on the node."""
        return max(0.0, self.grace_s - max(QUERY_TIMEOUT_S, self.grace_s / 3))

    @property
    def lease_s(self) -> int:
        """How long other nodes wait for the command. Their clocks may run faster than this one."""
        if self.given_lease_s:
            return self.given_lease_s + self.added_lease_s
        return ceil(self.longest_s * MAX_CLOCK_RATE_RATIO) + 2 + self.added_lease_s

    def check(self) -> None:
        """Raise BadInput if these bounds would stop a healthy command."""
        if self.grace_s < 2 * self.check_s:
            raise BadInput(
                f"a grace period of {self.grace_s:g} s is too short for a check interval of "
                f"{self.check_s:g} s",
                hint=Hint(
                    "set --grace to at least twice --check", for_library="make grace_s at least twice check_s"
                ),
            )


class HealthCheck(NamedTuple):
    """A shell command that succeeds while the run's command is healthy. The defaults are Docker's."""

    command: str
    interval_s: float = 30.0
    timeout_s: float = 30.0
    retries: int = 3
    start_period_s: float = 0.0


class CommandSpec(NamedTuple):
    """A command that polity starts under a watchdog."""

    argv: tuple[str, ...]
    connection_options: tuple[str, ...] = ()
    """The command line options that locate the Serf agent and the ledger."""
    stop_signal: int = signal.SIGTERM
    linger_s: float = 0.0
    """How long background processes may keep running under the role after the command exits."""
    leaves_running: bool = False
    """Whether all background processes are spared if the command exits, and daemons if it is interrupted."""
    leaves_daemons: bool = True
    """Whether a lock or a job spares daemons (`process/daemons.py`) if the command exits by itself."""
    ignores_daemons: bool = False
    """Whether a job that `leaves_daemons` also neither waits for them nor reports them, as cron does."""
    changes_user: bool = False
    """Whether the command is known to run as a user whose processes polity cannot stop."""


class BlockSpec(NamedTuple):
    """A block of Python in this process, which it cannot outlive."""


class ServiceSpec(NamedTuple):
    """A managed service. It counts as unhealthy if one of its resources fails."""

    resources: str
    """The names of the resources, for messages."""


class Slot(NamedTuple):
    """An occasion for which work runs only once in the cluster, and the rules for its attempts."""

    name: str
    """The slot as the voters record it, including the suffix of a retry."""
    line: str = ""
    """The cron schedule that the slot was derived from, if any."""
    start_within_s: float = inf
    """How long after its scheduled time the command may start."""
    retries: int = 0
    """The maximum number of retries after the first attempt."""
    retry_delay_s: float = RETRY_DELAY_S
    is_added: bool = False
    """Whether the job is from `polity job add`, so that hints name the `polity job` commands."""
    is_rerun: bool = False
    """Whether the user has requested one more attempt with --rerun."""
    is_manual: bool = False
    """Whether the user has requested this attempt with `polity job run`."""
    is_catch_up: bool = False
    """Whether the slot was due while this node was off (`slots/catch_up.py`)."""

    @property
    def plain_name(self) -> str:
        """The name without the suffix of a retry."""
        return split_attempt(self.name)[0]

    @property
    def attempt(self) -> int:
        return split_attempt(self.name)[1]


def slot_name(slot: Slot | None) -> str:
    """Return the value that messages and reports use for a slot, or for its absence."""
    return slot.name if slot else NO_SLOT


def run_title(role: str, slot: str, node: str | None = None) -> str:
    """Name a job's run in a message, for a reader who knows jobs and nodes, but not slots or terms."""
    where = f" on {node}" if node else ""
    return f"{role} (run for {split_attempt(slot)[0]}{where})"


class RunSpec(NamedTuple):
    """The options of one run: its work, and how it acquires and holds the role, whatever that work is."""

    role: str
    work: CommandSpec | BlockSpec | ServiceSpec
    bounds: Bounds = Bounds()
    slot: Slot | None = None
    reason: str = ""
    """The reason to record in the role's log."""
    timeout_s: float = DEFAULT_TIMEOUT_S
    """The time limit of each election."""
    wait: bool = False
    """Whether to stand by while the role cannot be won."""
    keep: bool = False
    """Whether the node keeps the role after the work has ended."""
    wait_for_s: float = inf
    """The maximum time to wait for the role."""
    takes_over: bool = False
    """Whether to take over the role from a run whose lease has expired."""
    health: HealthCheck | None = None
    max_runtime_s: float = inf
    seats: int = 1
    """How many runs may hold the role at the same time."""
    seat: int = 1
    prefer: str = ""
    """The preferred node, which is first among the standbys."""
    releases_on_success: bool = False
    """Whether `keep` applies only if the work fails or is interrupted."""
    takes_over_by_default: bool = False
    """Whether `takes_over` is set although no option of the command has asked for it."""
    forbids_take_over: bool = False
    """Whether the command has --no-take-over. A lock then also stays with this node if the node dies."""
    is_service: bool = False
    """Whether the work should always be running on some node. No other option implies this."""

    @property
    def kind(self) -> Kind:
        if self.slot:
            return Kind.JOB
        return Kind.SERVICE if self.is_service else Kind.LOCK

    @property
    def is_job(self) -> bool:
        return self.kind is Kind.JOB

    @property
    def is_block(self) -> bool:
        """Whether the work is a block of Python. A block can be of any `kind`."""
        return isinstance(self.work, BlockSpec)

    @property
    def waits_forever(self) -> bool:
        return self.wait and self.wait_for_s == inf

    @property
    def is_plain_lock(self) -> bool:
        """Whether this is a lock command that has not asked for failover, and so not accepted its risks."""
        asks_for_failover = self.bounds.given_lease_s or (self.takes_over and not self.takes_over_by_default)
        is_lock_command = self.kind is Kind.LOCK and isinstance(self.work, CommandSpec)
        return is_lock_command and not self.keep and (self.forbids_take_over or not asks_for_failover)

    @property
    def mark(self) -> bytes:
        """The prefix for the claims of this run, if they need a special one.

        It is part of the election, because a holder cannot tell anyone once it is partitioned.
        """
        if not self.is_plain_lock:
            return b""
        if self.forbids_take_over:
            return MANUAL
        return OTHER_USER if self.command.changes_user else b""

    @property
    def would_end_election(self) -> bool:
        """Whether the run would take its node's elected role just for one task, and then release it."""
        return not self.is_service and (self.releases_on_success or not self.keep)

    @property
    def command(self) -> CommandSpec:
        """The work, for code that only ever handles commands."""
        assert isinstance(self.work, CommandSpec)
        return self.work

    @property
    def has_retries(self) -> bool:
        return self.slot is not None and self.slot.retries > 0

    def is_skipped_in(self, tenure: Tenure) -> bool:
        """Return whether a pause skips this run, so that slots do not pile up. Retries wait instead."""
        if not tenure.is_paused or not self.slot:
            return False
        if self.slot.attempt > 1 and not self.slot.is_rerun:
            return False
        return bool(self.slot.line) or not self.wait

    def ends_in(self, tenure: Tenure) -> bool:
        """Return whether this tenure makes waiting pointless, because the slot is used or skipped."""
        return tenure.has_had(slot_name(self.slot)) or self.is_skipped_in(tenure)

    @property
    def query_timeout_s(self) -> float:
        """The timeout for a query between the election and the start of the command.

        It is generous, because giving up means releasing the role. But it leaves the command half of its
        grace period, which it needs until the next confirmation.
        """
        return max(QUERY_TIMEOUT_S, min(self.timeout_s, self.bounds.grace_s / 2))
