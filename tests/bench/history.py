"""`scripts/bench history`: what commands, library calls and HTTP requests cost beside many other roles.

A cost is the CPU time of the caller and of all three agents, and the traffic on loopback. It includes what
the agents do meanwhile, so each case counts its cheapest round, and the case `idle` shows that background.

Some commands are not measured. These need systemd: `init`, `join`, `upgrade`, `protect`, and most of `job`
and `service`. These read no roles: `demo`, `guard`, `rotate-key` and `serf-config`. These change the voters,
and so read every role: `leave`, `dissolve` and most of `voters`.
"""

import resource
import sqlite3
import sys
import threading
import time
import urllib.error
import urllib.request
from contextlib import closing, suppress
from fnmatch import fnmatchcase
from itertools import count
from pathlib import Path
from typing import NamedTuple

from polity_cli import Polity
from polity_cli.core.config.paths import file_of
from polity_cli.core.consensus.active_roles import RECENT_ROLES
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.devcluster import DevCluster
from polity_cli.roles.run.run_locks import file_of_role
from polity_cli.roles.watch.sink_state import SinkState
from polity_cli.roles.watch.state_file import StateFile, WatchState
from polity_cli.system.clock import Deadline
from tests.bench.nodes import LIMIT_S, processor_s, wait
from tests.support.history import old_name, repeat_role
from tests.support.http_nodes import PORT, host_of, url_of

SIZES = 100, 10_000, 100_000
SETUPS = "http", "notify", "watch"
"""Each has the tables of the ones before it. The watcher follows all roles, on one node."""
QUICK_SIZES = 1000, 10_000
QUICK_CASES = "status", "drain, undrain", "20 new locks"
_SCRIPT = (
    'export POLITY_CONFIG=$POLITY_STATE_DIR/polity.toml; : >>"$POLITY_CONFIG"; exec "$0" -m polity_cli agent'
)
_AGENT = "/bin/sh", "-c", _SCRIPT, sys.executable
_SAMPLE = "sample"
_IDLE_S = 15
"""One poll of a watcher."""
_STATUS_CACHE_S = 10
_CACHED = "GET /status", "GET /metrics"
_NOISE = 0.01, 20_000
"""Less CPU time or traffic than this counts as this much, because the background varies as much."""
_LISTS_ALL_ROLES = "roles", "roles --cached", "Polity.roles", "Polity.watch of all"


class History(NamedTuple):
    """The commands that make a sample role, of which there is one copy for every `divisor` names."""

    commands: tuple[str, ...]
    is_retired: bool
    divisor: int = 1


_JOB = f"run {_SAMPLE} --slot-id 1 -- true"
_HALT = f"run {_SAMPLE} --keep-on-failure -- false"
HISTORIES = {
    "vacant-locks": History((f"run {_SAMPLE} -- true",), is_retired=True),
    "forgotten-jobs": History((_JOB, f"forget {_SAMPLE}"), is_retired=True),
    "idle-jobs": History((_JOB,), is_retired=False),
    "held-roles": History((f"elect {_SAMPLE}",), is_retired=False),
    "halts": History((_HALT,), is_retired=False, divisor=10),
}
_LEDGER_USES = 190
"""A role's log keeps 200 uses, and then stops growing."""

# `{}` stands for a name that is new in each round. Commands that belong together undo each other.
_COMMANDS = {
    "elect, resign": ("elect {}", "resign {}"),
    "elect, recall, forget": ("elect {}", "recall {}", "forget {}"),
    "elect of a held role": ("elect primary",),
    "transfer": ("transfer primary --to n2", "transfer primary --to n1"),
    "who": ("who primary",),
    "who of an unknown role": ("who {}",),
    "who --cached": ("who --cached счёт-000002",),
    "run": ("run {} -- true",),
    "run of a Cyrillic name": ("run счёт-{} -- true",),
    "run of a Chinese name": ("run 发票-{} -- true",),
    "run --max": ("run import --max 2 -- true",),
    "run --slot-id": ("run backup --slot-id {number} -- true",),
    "slots": ("slots backup",),
    "log": ("log primary",),
    "status": ("status",),
    "metrics": ("metrics",),
    "doctor": ("doctor",),
    "members": ("members",),
    "voters": ("voters",),
    "voters sync": ("voters sync",),
    "found": ("found",),
    "succeed": ("succeed",),
    "notify test": ("notify test",),
    "export": ("export",),
    "job list": ("job list",),
    "service list": ("service list",),
    "drain, undrain": ("drain n3", "undrain n3"),
    "pause, resume": ("pause backup", "resume backup"),
    "rebalance": ("rebalance",),
    "pin, unpin": ("pin --all", "unpin --all"),
    "clear": ("clear backup",),
    "roles": (f"roles --timeout {LIMIT_S}",),
    "roles --cached": ("roles --cached",),
}
_MAY_FAIL = "doctor", "pin", "unpin", "clear", "notify", "succeed", "export"
"""These have something to complain about in a cluster without systemd, managed services or some tables."""


def _hold(polity, name):
    with polity.hold(name):
        pass


def _stand_by(polity, name):
    is_started = threading.Event()
    with polity.standby(name, start=is_started.set, stop=lambda: None):
        assert is_started.wait(LIMIT_S)
    polity.forget(name)


def _watch(polity, *roles):
    with polity.watch(*roles) as changes:
        next(changes)


_CALLS = {
    "Polity.hold": _hold,
    "Polity.hold of a Cyrillic name": lambda polity, name: _hold(polity, f"счёт-{name}"),
    "20 new locks": lambda polity, name: [_hold(polity, f"{name}-{number}") for number in range(20)],
    "Polity.standby": _stand_by,
    "Polity.run_election, run_recall_election, forget": lambda polity, name: (
        polity.run_election(name).result(),
        polity.run_recall_election(name).result(),
        polity.forget(name),
    ),
    "Polity.run_transfer": lambda polity, _: [
        polity.run_transfer("primary", to).result() for to in ("n2", "n1")
    ],
    "Polity.query_role, tenure": lambda polity, name: (polity.query_role("primary"), polity.tenure(name)),
    "Polity.query_log, waiters": lambda polity, _: (polity.query_log("primary"), polity.waiters("primary")),
    "Polity.status": lambda polity, _: polity.status(),
    "Polity.drain, undrain": lambda polity, _: (polity.drain("n3"), polity.undrain("n3")),
    "Polity.pause, resume": lambda polity, _: (polity.pause("backup"), polity.resume("backup")),
    "Polity.watch": lambda polity, _: _watch(polity, "primary"),
    "Polity.watch of all": lambda polity, _: _watch(polity),
    "Polity.roles": lambda polity, _: polity.roles(timeout_s=LIMIT_S),
}
_PATHS = "", "health", "ready", "role/primary", "role/{}", "node-metrics", "metrics"


class Cost(NamedTuple):
    cpu_s: float
    traffic: int

    def __str__(self):
        return f"{1000 * self.cpu_s:.0f} ms, {self.traffic / 1000:.0f} kB"


def measure_history(report, histories, sizes, setups, patterns, *, rounds):
    """Report how much each case that matches a pattern grows from the smallest size to the largest."""
    for title in histories:
        history = HISTORIES[title]
        with DevCluster(3, voters="agent", agent_command=_AGENT, env={"POLITY_TEND": "20"}) as cluster:
            bench = _Bench(cluster, history)
            counts = sorted(size // history.divisor for size in sizes)
            costs = _measure_sizes(bench, title, counts, setups, patterns, rounds)
            for (setup, name), by_size in costs.items():
                pairs = zip(by_size[0], by_size[-1], _NOISE, strict=True)
                growth = max(max(last, noise) / max(first, noise) for first, last, noise in pairs)
                is_linear = name in _LISTS_ALL_ROLES or not history.is_retired
                bar = max(2, max(sizes) // min(sizes)) if is_linear else 2
                note = " | ".join(f"{size:,}: {cost}" for size, cost in zip(counts, by_size, strict=True))
                report.at_most(f"{title} [{setup}] {name}", growth, bar, "x", note)
            if title == "vacant-locks":
                bench.report_ledger_growth(report)
            bench.close()


def _measure_sizes(bench, title, sizes, setups, patterns, rounds):
    cases = {name: case for name, case in bench.cases() if any(fnmatchcase(name, it) for it in patterns)}
    if not cases:
        sys.exit(f"no case matches; there are: {'; '.join(name for name, _ in bench.cases())}")
    costs = {}
    for size in sizes:
        for setup in setups:
            bench.restart(size, setup)
            for name, cost in bench.measure(cases, rounds).items():
                costs.setdefault((setup, name), []).append(cost)
                print(f"  {size} {title}, [{setup}] {name}: {cost}", file=sys.stderr, flush=True)
    return costs


class _Bench:
    """A cluster with an elected role, a job, some locks, and many copies of a sample. Cases run on n1."""

    def __init__(self, cluster, history):
        self._nodes = cluster.nodes
        self._node = cluster.nodes[0]
        self._numbers = count(1)
        self._size = 0
        self._polity = None
        self._has_halts = _HALT in history.commands
        self._cache_expiry = Deadline(_STATUS_CACHE_S)
        self._run(
            "found --expect 3 --min-votes 2 --wait", "elect primary", "run backup --slot-id {number} -- true"
        )
        self._run("run recent -- true", *history.commands)
        time.sleep(2)  # the voters note that its lease has ended

    def close(self):
        if self._polity is not None:
            self._polity.close()

    def report_ledger_growth(self, report):
        def grown_by(names):
            before = self._ledger_bytes()
            for name in names:
                _hold(self._polity, name)
            return (self._ledger_bytes() - before) / len(names)

        new_names = [f"order-{number:06}" for number in range(_LEDGER_USES)]
        report.at_most("ledger per new name", grown_by(new_names), 1000, "B", "a lock that was used once")
        report.at_most(
            "ledger per use", grown_by(new_names[:1] * _LEDGER_USES), 500, "B", "up to 200 uses per name"
        )

    def _ledger_bytes(self):
        query = "SELECT (page_count - freelist_count) * page_size FROM "
        query += "pragma_page_count, pragma_freelist_count, pragma_page_size"
        with closing(sqlite3.connect(_ledger_of(self._node))) as db:
            return db.execute(query).fetchone()[0]

    def cases(self):
        yield "GET /status", lambda: self._get("status")  # its cache expires while the commands run
        for name, lines in _COMMANDS.items():
            yield name, lambda lines=lines: self._run(*lines)
        yield "watch", self._first_change
        yield "Polity.connect", lambda: self._connect().close()
        for name, call in _CALLS.items():
            yield name, lambda call=call: call(self._polity, f"new-{next(self._numbers)}")
        for path in _PATHS:
            yield f"GET /{path.format('UNKNOWN')}", lambda path=path: self._get(path)
        yield "idle", lambda: time.sleep(_IDLE_S)

    def restart(self, size, setup):
        self.close()
        for node in self._nodes:
            node.kill_voter()
        numbers, record_of = range(self._size, size), RoleUse(Kind.JOB).name
        if self._has_halts:
            self._repeat_halt(numbers)
        for node in self._nodes:
            if not self._size:  # otherwise the locks of the cases would make the status grow
                repeat_role(_ledger_of(node), "recent", range(RECENT_ROLES), "recent-{}".format)
            repeat_role(_ledger_of(node), _SAMPLE, numbers)
            repeat_role(_ledger_of(node), record_of(_SAMPLE), numbers, lambda it: record_of(old_name(it)))
            (node.state_dir / "polity.toml").write_text(self._configuration(node, setup))
        self._size = size
        if setup == "watch":
            self._catch_up_watcher()
        for node in self._nodes:
            node.start_voter()
        wait(lambda: self._node.polity("voters", "--ready").returncode == 0, "the voters")
        self._polity = self._connect()
        self._wait_until_idle()

    def _repeat_halt(self, numbers):
        def run_file(role):
            return Path(file_of_role(str(self._node.state_dir), "polity", self._node.name, role, "run"))

        halt = run_file(_SAMPLE).read_text()
        for role in map(old_name, numbers):
            run_file(role).write_text(halt.replace(_SAMPLE, role))

    def _connect(self):
        return Polity.connect(self._node.rpc_addr, state_dir=str(self._node.state_dir), vote=False)

    def _wait_until_idle(self):
        """Wait until the agents have connected to each other, and the watcher has listed all roles."""

        def is_idle():
            before_s, _ = self._used()
            time.sleep(2)
            return self._used()[0] - before_s < 0.2

        time.sleep(3)
        wait(is_idle, "the agents to become idle")

    def measure(self, cases, rounds):
        """Return each case's lowest cost. The cases take turns, so one busy moment spoils only one round."""
        costs = {}
        for _ in range(rounds):
            for name, case in cases.items():
                if name not in costs or name not in ("idle", *_LISTS_ALL_ROLES):
                    costs.setdefault(name, []).append(self._cost_of(name, case))
        return {name: Cost(*map(min, zip(*each, strict=True))) for name, each in costs.items()}

    def _cost_of(self, name, case):
        if name in _CACHED:
            time.sleep(self._cache_expiry.left_s())
        before = self._used()
        case()
        cost = [after - start for start, after in zip(before, self._used(), strict=True)]
        if name in _CACHED:
            self._cache_expiry = Deadline(_STATUS_CACHE_S)
        return cost

    def _configuration(self, node, setup):
        text = f'[http]\nlisten = "{host_of(node)}:{PORT}"\n'
        if setup != "http":
            text += '[notify]\nexec = "true"\n'
        if setup == "watch" and node is self._node:
            text += '[watch]\nexec = "true"\n'
        return text

    def _catch_up_watcher(self):
        """Write the file of a watcher that has reported each lock when it was used."""
        ledger = Ledger.open(_ledger_of(self._node), self._node.name)
        terms = dict.fromkeys(map(old_name, range(self._size)), ledger.register(_SAMPLE).tenure.term)
        state = WatchState(ledger.me().polity.hex(), {"exec": SinkState(terms)})
        ledger.close()
        StateFile(file_of(str(self._node.state_dir), "polity", self._node.name, "watch")).replace(state)

    def _run(self, *lines):
        number = next(self._numbers)
        for line in lines:
            words = line.format(f"new-{number}", number=number).split()
            done = self._node.polity(*words, timeout_s=LIMIT_S)
            is_expected = (
                line == _HALT or words[0] in _MAY_FAIL or (words[0] == "who" and done.returncode == 4)
            )
            assert done.returncode == 0 or is_expected, (
                line,
                done.returncode,
                done.stdout[-500:],
                done.stderr,
            )

    def _first_change(self):
        with self._node.popen("watch", "primary") as watcher:
            assert watcher.stdout.readline()

    def _get(self, path):
        url = url_of(self._node) + path.format(f"new-{next(self._numbers)}")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with (
            suppress(urllib.error.HTTPError),
            opener.open(url, timeout=LIMIT_S) as response,
        ):  # 503 is an answer
            response.read()

    def _used(self):
        own_s = time.process_time() + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        lines = Path("/proc/net/dev").read_text().splitlines()
        traffic = next(int(line.split()[1]) for line in lines if line.split()[0] == "lo:")
        return own_s + sum(processor_s(node.voter_pid) for node in self._nodes), traffic


def _ledger_of(node):
    return ledger_path(str(node.state_dir), "polity", node.name)
