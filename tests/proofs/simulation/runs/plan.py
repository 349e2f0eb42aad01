"""Draws a random schedule of runs from a seed. It consists of two lists:

    runs        the calls of `polity run`: when, where, with which options; what the command does; how often
    incidents   faults of nodes, networks and processes, and what people and agents do meanwhile

Many faults happen just when a role is given back. The message then reaches few voters, and the next run on
the same node starts soon after.
"""

from enum import Enum
from math import inf
from random import Random
from typing import NamedTuple

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus import messages as m
from polity_cli.core.wire import codec
from polity_cli.roles.run.spec import Bounds, HealthCheck
from tests.proofs.simulator.faults import Parcel
from tests.proofs.simulator.voter_lists import ROLE

SPAN_S = 90.0
DISTURBED_S = 2.0
BOUNDS = Bounds(check_s=2.0, grace_s=8.0, kill_grace_s=4.0)
"""Shorter than the defaults, so that more happens in each schedule."""
LONG_BOUNDS = Bounds(check_s=4.0, grace_s=16.0, kill_grace_s=6.0)
SHORT_LEASES = (2, 3, 10)
STALLED = ("renew", "who", "use_slot", "leases", "transfer")
"""The methods of `Session` between which the races of a take-over lie."""


class Stall(NamedTuple):
    """A run stands still before its first call of a method after `from_s`, or after that call."""

    method: str
    seconds: float
    from_s: float = 0.0
    is_after: bool = False


class RunPlan(NamedTuple):
    """One call of `polity run`. It is repeated on that node `repeats` times, `rest_s` seconds after each end.

    The command takes `seconds`, and ends `obeys_s` seconds after a TERM. The run is stopped if the command
    has not started after `wait_limit_s` seconds.

    `reached_at_call` and `reached_at_end`, if any, are the only voters that accepts reach just after the call
    and just after the end of the command. Then the nodes of `isolated_after` are cut off in turn.

    If `in_container`, the run has a container of its own: it ignores the locks of other runs, and finds no
    ledger. Unless it `heartbeats`, it renews its lease only on disk. If it `is_healthy`, nothing may stop it.
    If it `is_block`, it is a block of Python in a program.

    With `health`, the checks fail from `sick_after_s` after the start. From `stuck_after_s` on, the runner's
    main thread hangs until it gets TERM, while its other threads go on.

    If it `changes_user`, the command begins with sudo. If it `is_unkillable`, it always takes its `seconds`.
    """

    at_s: float
    node: str
    seconds: float = 1.0
    obeys_s: float = 0.0
    timeout_s: float = 8.0
    wait: bool = False
    wait_limit_s: float = inf
    keep: bool = False
    slot: str = ""
    reached_at_call: tuple[str, ...] = ()
    reached_at_end: tuple[str, ...] = ()
    isolated_after: tuple[str, ...] = ()
    repeats: int = 0
    rest_s: float = 0.0
    bounds: Bounds = BOUNDS
    in_container: bool = False
    role: str = ROLE
    conflict_exit_code: int = 3
    takes_over: bool = False
    wait_for_s: float = inf
    stalls: tuple[Stall, ...] = ()
    seats: int = 1
    heartbeats: bool = True
    is_healthy: bool = False
    is_block: bool = False
    health: HealthCheck | None = None
    sick_after_s: float = inf
    max_runtime_s: float = inf
    stuck_after_s: float = inf
    releases_on_success: bool = False
    takes_over_by_default: bool = False
    forbids_take_over: bool = False
    changes_user: bool = False
    is_unkillable: bool = False

    @property
    def is_service(self) -> bool:
        """The plans pass --service for each command that waits indefinitely and asks for failover."""
        asks_for_failover = self.takes_over and not self.takes_over_by_default
        is_task = self.slot or self.keep or self.is_block
        return self.wait and self.wait_for_s == inf and asks_for_failover and not is_task


class Kind(Enum):
    """What happens at a node. Some kinds also need `to`, as their texts say."""

    CLEAR = "the network is whole"
    PART = "the network is cut; to: one side"
    UNLINK = "it is cut off from some nodes only; to: these"
    SCATTER = "nobody reaches anybody"
    REACH_FEW = "accepts reach only some nodes; to: these"
    LOSE = "a third of everything is lost"
    STOP = "TERM is sent to its polity run"
    KILL_RUNNER = "its polity run is killed"
    KILL_WATCHDOG = "its watchdog is killed"
    KILL_BOTH = "its polity run and its watchdog are killed"
    CRASH = "its machine goes down"
    CRASH_HOLDER = "the machine on which a command runs goes down"
    RESTART = "its machine comes up"
    PAUSE = "its agent and polity run are paused"
    RESUME = "its agent and polity run continue"
    REPORT_FAILED = "Serf shows it as failed, although it reaches all others"
    CUT_OFF_HOLDER = "the holder is cut off, and a user recalls the role"
    ISOLATE_HOLDER = "the holder is cut off"
    RELEASE = "its agent gives back roles of killed runs"
    REPLACE = "a user replaces all voters; to: the new ones"
    RECALL = "a user recalls the role"
    TRANSFER = "a user transfers the role; to: a node"
    ELECT = "a user elects it by hand"
    TEND = "its agent looks for roles of killed runs"
    SLOW = "the handlers of some nodes are slow; to: these"
    STEP = "its clock is set; to: the minutes by which it is fast"
    UPGRADE = "its agent is replaced by a newer one"
    KILL_AGENT = "its agent is killed"
    STOP_AGENT = "its agent is stopped"
    START_AGENT = "its agent starts unless it runs"
    HOOK = "a hook answers beside its agent"
    STALL = "its disk changes its speed; to: the seconds of a commit"


class Incident(NamedTuple):
    at_s: float
    node: str
    kind: Kind
    to: tuple[str, ...] = ()


class Lag(NamedTuple):
    """Messages of these kinds, sent to `nodes` between two times, come `by_s` late, or never."""

    from_s: float
    until_s: float
    kinds: tuple[type, ...]
    nodes: tuple[str, ...]
    by_s: float = inf
    sender: str = ""
    """If given, only the messages of this node."""

    def __call__(self, parcel: Parcel, chance: Random) -> tuple[Parcel, ...]:
        is_meant = parcel.target in self.nodes and self.from_s <= parcel.sent_s < self.until_s
        is_meant &= self.sender in ("", parcel.source)
        if not is_meant or not any(codec.is_kind(parcel.data, kind) for kind in self.kinds):
            return (parcel,)
        return () if self.by_s == inf else (parcel._replace(due_s=parcel.due_s + self.by_s),)


def without_lease_lists(*nodes: str) -> Lag:
    """These voters never answer about many leases, so a voter change hands on one bound for all roles."""
    return Lag(0.0, inf, (m.ListLeases, m.RenewMany), nodes)


class Schedule(NamedTuple):
    """If `ends_vacant`, only `polity run` fills the role and never keeps it, so the role must be free at the
    end.

    `policy` is the failover policy of all agents, if any. Messages travel directly too if `has_direct_way`.
    `rates` has the speeds of the first nodes' clocks. If `has_survivor`, all runs but one die at the end,
    with the holder's node. A command must start between the two times of `due`. The checker of leases
    (`cover.py`) looks every `probe_s` seconds.

    The `slow_voters` are `without_lease_lists`. Until their next boot, the `unaged_ledgers` do not record how
    far their leases have run, as in the ledgers that early snapshots have left.
    """

    seed: int
    shape: str
    runs: tuple[RunPlan, ...]
    incidents: tuple[Incident, ...]
    ends_vacant: bool
    policy: FailoverPolicy | None = None
    has_direct_way: bool = False
    rates: tuple[float, ...] = ()
    slow_voters: tuple[str, ...] = ()
    has_survivor: bool = False
    due: tuple[float, float] | None = None
    lags: tuple[Lag, ...] = ()
    probe_s: float = inf
    unaged_ledgers: tuple[str, ...] = ()


_NETWORK = (Kind.CLEAR,) * 4 + (Kind.PART,) * 6 + (Kind.SCATTER, Kind.SCATTER, Kind.REACH_FEW, Kind.LOSE)
_PROCESSES = (
    Kind.STOP,
    Kind.KILL_RUNNER,
    Kind.KILL_RUNNER,
    Kind.KILL_WATCHDOG,
    Kind.KILL_BOTH,
    Kind.KILL_BOTH,
)
_RECALLS = (Kind.RECALL, Kind.CUT_OFF_HOLDER, Kind.RELEASE)
_BY_HAND = (Kind.TRANSFER, Kind.TRANSFER, Kind.ELECT)


def draw(seed: int) -> Schedule:
    """In a third of the schedules no run takes over, because that would hide a role that is left held."""
    rng = Random(seed)
    schedule = _draw_without_takeover(seed, rng)
    nodes = tuple(f"n{i}" for i in range(int(schedule.shape)))
    slow_share = rng.choice((0.0, 0.0, 0.4))
    runs = [plan._replace(heartbeats=rng.random() >= slow_share) for plan in schedule.runs]
    incidents = list(schedule.incidents)
    if takes_over := seed % 3 != 0:
        runs = [_with_takeover(rng, plan) for plan in runs]
        for _ in range(rng.randrange(3)):
            one, other = rng.sample(nodes, 2)
            incidents.append(Incident(SPAN_S * rng.random(), one, Kind.UNLINK, (other,)))
        for _ in range(rng.randrange(1, 5)):
            at_s = SPAN_S * rng.random()
            incidents += [
                Incident(at_s, "all", Kind.ISOLATE_HOLDER),
                Incident(at_s + 15.0, "all", Kind.CLEAR),
            ]
        if rng.random() < 0.7:  # users and agents would seldom leave a role to a taker
            incidents = [it for it in incidents if it.kind not in _RECALLS]
            schedule = schedule._replace(policy=None)
    limits = Random(f"limits {seed}")
    return schedule._replace(
        runs=tuple(_with_limits(limits, plan) for plan in runs),
        incidents=tuple(sorted(incidents, key=lambda incident: incident.at_s)),
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in nodes),
        slow_voters=tuple(node for node in nodes if rng.random() < slow_share),
        has_survivor=takes_over,
    )


def _with_limits(rng: Random, plan: RunPlan) -> RunPlan:
    if rng.random() < 0.7:
        return plan
    check = HealthCheck("check", rng.choice((0.5, 2.0)), 1.0, rng.choice((1, 3)), rng.choice((0.0, 3.0)))
    return plan._replace(
        health=rng.choice((None, check)),
        sick_after_s=rng.choice((0.0, 4.0, inf)),
        max_runtime_s=rng.choice((0.5, 5.0, inf)),
        stuck_after_s=rng.choice((2.0, inf, inf, inf)),
    )


def _with_takeover(rng: Random, plan: RunPlan) -> RunPlan:
    stalls = tuple(
        Stall(
            rng.choice(STALLED),
            rng.choice((0.5, 2.0, 5.0, 18.0)),
            SPAN_S * rng.random() ** 3,
            rng.random() < 0.5,
        )
        for _ in range(rng.choice((0, 0, 1, 3)))
    )
    return plan._replace(
        stalls=stalls,
        seconds=rng.choice((plan.seconds, 15.0)),
        takes_over=rng.random() < 0.85,
        bounds=Bounds.of_lease(rng.choice(SHORT_LEASES)) if rng.random() < 0.7 else plan.bounds,
        wait_for_s=rng.choice((inf, inf, inf, 10.0)) if plan.wait else inf,
    )


def _draw_without_takeover(seed: int, rng: Random) -> Schedule:
    shape = "5" if seed % 4 == 3 else "3"
    nodes = tuple(f"n{i}" for i in range(int(shape)))
    runners = nodes[: rng.choice((2, 2, 3))]
    ends_vacant, has_slots = rng.random() < 0.5, rng.random() < 0.3
    runs = [
        _run_plan(rng, nodes, rng.choice(runners), ends_vacant=ends_vacant, has_slots=has_slots)
        for _ in range(rng.randrange(3, 9))
    ]
    if not ends_vacant:  # nobody gives back the role of a run that is killed in a container
        runs += [
            plan._replace(at_s=plan.at_s + 0.5 * rng.random(), in_container=True)
            for plan in runs
            if rng.random() < 0.3
        ]
    incidents: list[Incident] = []

    def every(mean_s: float, kinds: tuple[Kind, ...], among: tuple[str, ...]) -> None:
        at_s = rng.expovariate(1 / mean_s)
        while at_s < SPAN_S:
            incidents.extend(_incidents(rng, at_s, rng.choice(kinds), rng.choice(among), nodes))
            at_s += rng.expovariate(1 / mean_s)

    every(rng.choice((3.0, 8.0, 20.0)), _NETWORK, nodes)
    every(rng.choice((8.0, 20.0, 60.0)), _PROCESSES, runners)
    every(rng.choice((20.0, 60.0)), (Kind.CRASH, Kind.PAUSE), nodes)
    every(rng.choice((15.0, 45.0)), (Kind.CUT_OFF_HOLDER,), nodes)
    every(rng.choice((15.0, 45.0)), (Kind.REPORT_FAILED,), nodes)
    every(rng.choice((5.0, 15.0, 60.0)), (Kind.RELEASE,), runners)
    every(rng.choice((10.0, 30.0, 90.0)), (Kind.RECALL,), nodes)
    if shape == "5":
        every(rng.choice((20.0, 60.0)), (Kind.REPLACE,), nodes)
    if not ends_vacant:
        every(rng.choice((10.0, 30.0)), _BY_HAND[: 2 if has_slots else 3], runners)
    policy = None
    if rng.random() < 0.4:
        policy = FailoverPolicy(ROLE, candidate=not ends_vacant, takeover_delay=rng.choice((0.0, 0.0, 5.0)))
    direct = rng.random() < 0.5
    return Schedule(seed, shape, tuple(runs), tuple(sorted(incidents)), ends_vacant, policy, direct)


def _run_plan(
    rng: Random, nodes: tuple[str, ...], node: str, *, ends_vacant: bool, has_slots: bool
) -> RunPlan:
    at_s = SPAN_S * rng.random() * 0.8
    reached_at_end = _some_voters(rng, nodes, 0.6)
    return RunPlan(
        at_s=at_s,
        node=node,
        seconds=rng.choice((0.1, 1.0, 3.0, 10.0, 30.0)),
        obeys_s=rng.choice((0.0, 1.0, 10.0)),
        timeout_s=rng.choice((1.0, 3.0, 8.0)),
        wait=rng.random() < 0.5,
        wait_limit_s=rng.choice((1.0, 4.0, 15.0, inf, inf)),
        keep=not ends_vacant and not has_slots and rng.random() < 0.2,
        # The clocks of nodes differ by up to a slot.
        slot=f"slot-{max(0, int(at_s / 15) + rng.choice((-1, 0, 0, 1)))}" if has_slots else "",
        reached_at_call=_some_voters(rng, nodes, 0.3),
        reached_at_end=reached_at_end,
        isolated_after=tuple(rng.choices((node, *reached_at_end), k=3))
        if reached_at_end and rng.random() < 0.7
        else (),
        repeats=rng.choice((0, 3, 6)),
        rest_s=rng.choice((0.1, 1.0, 3.0)),
        bounds=rng.choice((BOUNDS, LONG_BOUNDS)),
    )


def _some_voters(rng: Random, nodes: tuple[str, ...], chance: float) -> tuple[str, ...]:
    return tuple(rng.sample(nodes, rng.choice((1, 1, 2)))) if rng.random() < chance else ()


def _incidents(rng: Random, at_s: float, kind: Kind, node: str, nodes: tuple[str, ...]) -> list[Incident]:
    match kind:
        case Kind.PART | Kind.REACH_FEW:
            return [Incident(at_s, node, kind, tuple(rng.sample(nodes, rng.choice((1, 1, len(nodes) // 2)))))]
        case Kind.REPLACE:
            return [Incident(at_s, node, kind, tuple(sorted(rng.sample(nodes, 3))))]
        case Kind.TRANSFER:
            return [Incident(at_s, node, kind, (rng.choice(nodes[:3]),))]
        case Kind.CRASH:
            return [
                Incident(at_s, node, kind),
                Incident(at_s + rng.choice((1.0, 5.0, 15.0)), node, Kind.RESTART),
            ]
        case Kind.PAUSE:
            return [
                Incident(at_s, node, kind),
                Incident(at_s + rng.choice((1.0, 5.0, 20.0)), node, Kind.RESUME),
            ]
    return [Incident(at_s, node, kind)]
