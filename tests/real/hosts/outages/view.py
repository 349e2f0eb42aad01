"""The work of the trial, and what is known of it at one moment."""

from typing import NamedTuple

NODES = ("db1", "db2", "db3")
MOUNT = "var-data.mount"
EXTRA = "extra.service"
"""The unit that `failing_changes.py` adds to a group."""
SERVICES = ("web.service", "cache.service", "db.service", "pool.service", EXTRA)
UNITS = {
    "web": [("web.service",), ("web.service", "cache.service"), ("cache.service", "web.service")],
    "cache": [("cache.service",)],
    "store": [("cache.service",)],
    "db": [(MOUNT, "db.service"), ("db.service",)],
    "pool": [("pool.service",)],
    "vip": [()],
}
"""The units that a line may name, by role."""
ADDRESSES = {
    "web": ("10.0.0.101/24", "10.0.0.102/24"),
    "cache": ("10.0.0.103/24", "10.0.0.104/24"),
    "store": ("10.0.0.103/24", "10.0.0.104/24"),
    "pool": (),
    "db": ("10.0.0.105/24", "10.0.0.106/24"),
    "vip": ("10.0.0.107/24", "10.0.0.108/24"),
}
ROLES = tuple(UNITS)
OTHER_NAME = {"cache": "store", "store": "cache"}
POOL = "pool"
"""The one role that may have two seats."""
SECOND_SEAT = "pool#2"
COLD = "cold"
"""The job that stops db.service for its backup."""
JOBS_WITH_DB = ("dump", COLD)
JOBS = ("report", *JOBS_WITH_DB)
LOCK = "lock"
SERF_PORT = 7946
ELECTED = "boss"
_OPTIONS = ("--ip", "--fence", "--lease", "--restarts", "--prefer", "--health-cmd", "--max")


def serf_address(node: str, port: int = SERF_PORT) -> str:
    return f"10.0.0.{NODES.index(node) + 1}:{port}"


class Line(NamedTuple):
    """The units of `polity service add`, and those of its options that are drawn, as --NAME=VALUE."""

    units: tuple[str, ...] = ()
    options: frozenset[str] = frozenset()

    @staticmethod
    def of(words) -> Line:
        """Reads the words of `add`, or those of a supervisor."""
        options = (word.removesuffix(".0") for word in words if word.partition("=")[0] in _OPTIONS)
        return Line(tuple(words[words.index("--") + 1 :]), frozenset(options) - {"--max=1"})

    def values(self, name: str) -> list[str]:
        return sorted(option.partition("=")[2] for option in self.options if option.startswith(f"{name}="))

    def having(self, name: str, *values) -> Line:
        others = {option for option in self.options if not option.startswith(f"{name}=")}
        return self._replace(options=frozenset(others | {f"{name}={value}" for value in values}))

    @property
    def members(self) -> set[str]:
        return {*self.units, *self.values("--ip")}


class Internals(NamedTuple):
    """polity's own processes and files on a host. A program has another mark after each `exec`."""

    supervisors: frozenset[tuple[str, str]] = frozenset()
    """The role and the mark of each."""
    agent: str = ""
    serf: str = ""
    ports: frozenset[int] = frozenset()
    state_files: frozenset[str] = frozenset()


class Machine(NamedTuple):
    """One host, seen from outside. A host that is off has the files that it had last."""

    running: dict[str, int]
    """The members that are there, each with its process id or mount id. An address has 0."""
    services: dict[str, Line]
    jobs: dict[str, str]
    """The command of each job's unit."""
    guarded: frozenset[str] = frozenset()
    """The units that have the drop-in of a managed service."""
    removed: frozenset[str] = frozenset()
    """The units that `service remove` keeps from starting, because another node had them."""
    broken: frozenset[str] = frozenset()
    """The services that fail to start."""
    job_runs: tuple[str, ...] = ()
    """The role of each run that has finished."""
    options: frozenset[str] = frozenset(["--vote"])
    """The options of `polity join` that its files amount to."""
    is_on: bool = True
    is_cut: bool = False
    runs_cold_backup: bool = False
    """True already before that job has its role."""
    runs_long_backup: bool = False
    """Whether a cold backup is running that lasts for several steps."""
    in_transition: frozenset[str] = frozenset()
    """The running services that are still starting, or already saving their data."""
    is_disk_full: bool = False
    planned_failure: str = ""
    """The content of `workload.FAILURE_FLAG`."""

    def members(self, role: str) -> set[str]:
        return self.services.get(role, Line()).members

    def work(self, role: str) -> set[str]:
        return self.members(role) & set(self.running)

    def runs(self, role: str) -> bool:
        return role in self.services and self.work(role) == self.members(role)

    def has_health_check(self, role: str) -> bool:
        return bool(self.services.get(role, Line()).values("--health-cmd"))

    @property
    def managed(self) -> set[str]:
        return {member for line in self.services.values() for member in line.members}

    @property
    def loose(self) -> set[str]:
        """What runs without polity."""
        return set(self.running) - self.managed


class View(NamedTuple):
    """`status` is the latest JSON of `polity status` that had a quorum, and `exit_code` the latest code."""

    machines: dict[str, Machine]
    status: dict
    exit_code: int = 0
    suspended: frozenset[str] = frozenset()
    """The pinned roles that may have been paused when the pin came."""
    unheard: frozenset[str] = frozenset()
    """The roles that were unpinned while their holder could not hear of it."""
    lone_removals: frozenset[tuple[str, str]] = frozenset()
    """The node and the role of each `service remove` that has warned of a block."""
    pinned_seats: frozenset[str] = frozenset()
    """The holders of `POOL` at its pin. A seat that is taken later is not pinned."""
    stranded: frozenset[tuple[str, str]] = frozenset()
    """Each node and role that a rescue has left with no run."""
    stopped: frozenset[tuple[str, str]] = frozenset()
    """Each node and role that the operator has taken out of service with `systemctl stop`."""
    undissolved: frozenset[str] = frozenset()
    """The survivors that are still in the polity from before a rescue."""

    @property
    def on(self) -> list[str]:
        return [node for node, machine in self.machines.items() if machine.is_on]

    @property
    def connected(self) -> list[str]:
        return [node for node in self.on if not self.machines[node].is_cut]

    @property
    def is_whole(self) -> bool:
        return len(self.connected) == len(self.machines)

    @property
    def is_disk_full(self) -> bool:
        return any(machine.is_disk_full for machine in self.machines.values())

    @property
    def voters(self) -> set[str]:
        return {voter["node"] for voter in self.status["electorate"]["voters"] if voter["enrolled"]}

    @property
    def do_all_vote(self) -> bool:
        return all(node in self.voters and "--vote" in it.options for node, it in self.machines.items())

    @property
    def can_lose_a_voter(self) -> bool:
        return self.is_whole and self.do_all_vote

    @property
    def has_quorum(self) -> bool:
        if self.undissolved:
            return False
        return len(self.voters.intersection(self.connected)) > len(self.voters) / 2

    @property
    def problems(self) -> list[dict]:
        return self.status["work"]["problems"]

    def has_problem(self, role: str, kind: str) -> bool:
        return any((problem["role"], problem["kind"]) == (role, kind) for problem in self.problems)

    def is_blocked_by_removal(self, role: str) -> bool:
        """Whether the role waits for a node that has untied it without a quorum."""
        texts = [it["text"] for it in self.problems if (it["role"], it["kind"]) == (role, "blocked")]
        nodes = [
            node for node, removed in self.lone_removals if removed == role and node not in self.having(role)
        ]
        return any(node in text for node in nodes for text in texts)

    def marked(self, mark: str) -> list[str]:
        """The names that are "pinned", "paused" or "drained"."""
        return sorted(row["name"] for row in self.status["work"][mark])

    def is_pinned(self, role: str, node: str) -> bool:
        return role in self.marked("pinned") and (role != POOL or node in self.pinned_seats)

    @property
    def rows(self) -> list[dict]:
        work = self.status["work"]
        return [*work["services"], *work["jobs"], *work["held"]]

    def row(self, role: str) -> dict:
        return next((row for row in self.rows if row["role"] == role), {})

    def seats(self, role: str) -> int:
        """The highest --max of any node."""
        lines = [machine.services.get(role, Line()) for machine in self.machines.values()]
        return max((int(value) for line in lines for value in line.values("--max")), default=1)

    def holders(self, role: str) -> list[str]:
        return self.row(role).get("holders", [])

    def holds_idly(self, node: str, role: str) -> bool:
        """A node works for one seat at most, even if it was forced to take both."""
        return self.holders(role).count(node) > self.machines[node].runs(role)

    def is_stranded(self, role: str) -> bool:
        return any((node, role) in self.stranded and self.holds_idly(node, role) for node in NODES)

    def holder(self, role: str) -> str | None:
        return next(iter(self.holders(role)), None)

    def standbys(self, role: str) -> list[str]:
        return sorted(set(self.row(role).get("standbys") or ()).intersection(self.connected))

    def eligible(self, role: str) -> list[str]:
        """The nodes that should be able to start a service. A failed start is retried, so it excuses none."""
        unfit = self.row(role).get("unfit", {})
        excused = {node for node, why in unfit.items() if "last start" not in why}
        excused.update(self.marked("drained"))
        return [
            node for node in self.having(role) if node not in excused and (node, role) not in self.stopped
        ]

    def having(self, role: str) -> list[str]:
        """The nodes on which this service or job is added."""
        return [node for node, machine in self.machines.items() if role in {*machine.services, *machine.jobs}]

    def working(self, role: str) -> list[str]:
        """The nodes on which any member runs."""
        return [node for node, machine in self.machines.items() if machine.work(role)]

    def runs(self, role: str) -> bool:
        return any(self.machines[node].runs(role) for node in self.connected)

    def may_fail(self, role: str) -> bool:
        """Whether the service cannot start on one of its nodes."""
        if role == "db" and self.is_disk_full:
            return True
        return any(machine.broken & machine.members(role) for machine in self.machines.values())
