"""Random faults while nodes run the commands of two roles under `polity run`, and those of slots.

One seed determines the faults, but not their timing (see `storm.py`). The judge of runs checks what the
commands recorded. After the storm both roles must have a running command, and each slot must have been run.

In one kind of storm the runs are plain locks. In the other they are services with short leases, the voter
list changes too, and agents, hooks and runs of the latest release take part. In both kinds, faults must have
hit holders that only beats had renewed.
"""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from math import inf
from pathlib import Path
from random import Random

from polity_cli.devcluster import wait_for
from polity_cli.errors import SerfError
from polity_cli.system.clock import boottime_s
from tests.proofs.checkers.runs import Verdict
from tests.real.cluster.commands import OK, ask, date_leases_before_boot, ledger_of
from tests.real.cluster.heartbeats import lives_by_heartbeats
from tests.real.netns.cluster import NetCluster, NetNode
from tests.real.netns.slot_jobs import SlotJobs
from tests.real.netns.supervised_runs import TEND, SupervisedRuns
from tests.support import hooks
from tests.support.clocks import HOUR_S, YEAR_S, step, steppable
from tests.support.disks import fill, make_room, small_disk, stall, stallable, unstall
from tests.support.releases import (
    LATEST,
    ROOT,
    exported,
    install,
    replace_agent,
    use,
)

Attack = Callable[[str], None]
POSTS = {"job": ("n1", "n2", "n3"), "chore": ("n3", "n4", "n5")}
PERIODS_S = {"hourly": 20.0, "nightly": 50.0}
"""No fault lasts so long, so each node is up at some time of each slot."""
BOUNDS = ("--check", "0.5", "--grace", "3", "--kill-grace", "1")
SHORT_LEASE = ("--lease", "2")
OLD_NODE = "n2"
"""Its agent and its runs are those of the latest release."""
OLD_RUNS_NODE = "n5"
"""Its runs are those of the latest release, beside today's agent."""
LONG_S = (11.0, 14.0)
"""Faults so long that another node takes the role over and runs the command before this one returns."""
SHORT_S = (0.3, 2.5)
AWAKE_S = (0.0, 0.3)
INSTANT_S = 2.0
"""How long a resumed command may run: until its watchdog is resumed and has ended it, on a busy machine."""
_ORDERS = 0.4
"""Probability of an additional recall or transfer."""
_LOOK_S = 0.1
_LEAST_HANDOVERS, _LEAST_WRITES = 2, 20
_WAIT_LIMIT_S = 150.0
"""Hooks answer with the bound of the beats, and a change of the voters lengthens it."""
_HEARTBEATS_S = 4.0
"""How long a fault waits for a holder that only beats renew. Some sets of voters keep no beats."""
_FIRST_HEARTBEATS_S, _CALM_S = 30.0, 240.0
"""On a busy machine beats are late, and holders renew by the disks. So until a fault has hit a holder that
only beats renew, each fault waits longer, and the storm goes on."""


class FaultInjector:
    """Causes faults for the nodes that run the commands, and repairs everything after each."""

    def __init__(
        self,
        runs: SupervisedRuns,
        jobs: SlotJobs,
        rng: Random,
        *,
        changes_voters: bool,
        releases: Sequence[Path],
    ) -> None:
        self.beaten = 0
        """How many rounds of faults began while only beats renewed a role."""
        self._sources = (ROOT, *releases)
        self._stalled: set[str] = set()
        self._replaced: set[str] = set()
        """Nodes with an agent of another version."""
        self._runs = runs
        self._jobs = jobs
        self._rng = rng
        self._changes_voters = changes_voters
        self._powered_off: set[str] = set()
        self._weakened: set[str] = set()
        """Nodes whose runs were hit. If runner and watchdog both stand still, nothing ends the command."""
        self._long = self._kinds(
            (self._pause_part, 1),
            (self._hit_node, 1),
            (self._cut, 2),
            (self._fill_disk, 1),
            (self._stall_disks, 2),
            (self._cut_power, 2),
            (self._change_programs, 2),
            (runs.pause_machine, 2),
        )
        self._short = self._kinds(
            (self._kill_parts, 3),
            (self._pause_part, 1),
            (self._hit_node, 1),
            (self._cut, 1),
            (self._fill_disk, 1),
            (self._step_clock, 1),
            (self._stall_disks, 1),
            (self._stop_agent, 2),
            (self._change_programs, 1),
            (self._cut_power, 1),
            (self._cut_all_power, 1),
            (runs.pause_machine, 1),
        )

    def run(self, seconds: float, is_enough: Callable[[], bool]) -> int:
        """Causes faults for `seconds` and until `is_enough`, every third for long; returns their number.

        The wall clocks of all nodes are wrong meanwhile.
        """
        for node in self._runs.cluster.nodes:
            self._step_clock(node.name)
        until_s = time.monotonic() + seconds
        count = 0
        while time.monotonic() < until_s + (0 if self.beaten else _CALM_S) or not is_enough():
            self._wait(
                _HEARTBEATS_S if self.beaten or not count else _FIRST_HEARTBEATS_S, self._has_heartbeats
            )
            self.beaten += self._has_heartbeats()
            kinds, lasts_s = (self._short, SHORT_S) if count % 3 else (self._long, LONG_S)
            with self._change_of_voters() if self._changes_voters else contextlib.nullcontext():
                for role in POSTS:
                    next(kinds)(self._choose_node(role))
                    if self._rng.random() < _ORDERS:
                        self._give_order(role)
                self._wait(self._rng.uniform(*lasts_s))
                self.undo()
                self._wait(self._rng.uniform(0.5, 2.0))
            count += 1
        return count

    def _kinds(self, *weights: tuple[Attack, int]) -> Iterator[Attack]:
        """An endless series of random faults by their weights."""
        bag = [attack for attack, weight in weights for _ in range(weight)]
        while True:
            yield from self._rng.sample(bag, len(bag))

    def undo(self) -> None:
        cluster = self._runs.cluster
        cluster.remove_faults()
        self._weakened.clear()
        self._stalled.clear()
        for node in cluster.nodes:
            make_room(node.state_dir)
            unstall(node)
            hooks.remove_hook(node)
        while self._replaced:
            cluster[self._replaced.pop()].kill_voter()
        while self._powered_off:
            date_leases_before_boot(cluster[self._powered_off.pop()])
        for name in self._runs.paused_machines:
            # The command runs for a moment without a watchdog.
            self._runs.resume(name, wake=("command",))
        time.sleep(self._rng.uniform(*AWAKE_S))
        for node in cluster.nodes:
            self._runs.resume(node.name)
            node.resume()
        for node in cluster.nodes:
            self._start_newer_agent(node)
            # No node to join is up. Serf's snapshot or `heal` lets it join later.
            with contextlib.suppress(SerfError):
                node.start()

    def _start_newer_agent(self, node: NetNode) -> None:
        if self._changes_voters and node.name == OLD_RUNS_NODE and node.voter_pid is None:
            replace_agent(node, ROOT)

    def _has_heartbeats(self) -> bool:
        ledgers = [ledger_of(node) for node in self._runs.cluster.nodes]
        return any(sum(lives_by_heartbeats(ledger, role) for ledger in ledgers) >= 3 for role in POSTS)

    def _wait(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> None:
        """Waits, and restarts ended runs on running machines, like systemd."""
        until_s = time.monotonic() + seconds
        while time.monotonic() < until_s and not is_over():
            up = [node.name for node in self._runs.cluster.nodes if node.serf_pid is not None]
            if up:
                self._jobs.fire(up)
                self._runs.restart(*up)
            time.sleep(_LOOK_S)

    def _choose_node(self, role: str) -> str:
        """A node, usually the one that runs the command, or the last one of a slot."""
        name = self._runs.at_work(self._rng.choice((role, *PERIODS_S))) if self._rng.random() < 0.8 else None
        return name or self._rng.choice(POSTS[role])

    def _give_order(self, role: str) -> None:
        """Recalls the role or transfers it to a waiting node. It may fail."""
        up = [
            it for it in self._runs.cluster.nodes if it.serf_pid is not None and it.name not in self._stalled
        ]
        to = self._rng.choice(POSTS[role])
        words = self._rng.choice((["recall", role], ["transfer", role, "--to", to, "--force"]))
        if up:
            by = self._rng.choice(up)
            done = by.polity(*words, "--timeout", "2")
            self._runs.log(f"{by.name}: polity {' '.join(words)} ended with {done.returncode}")

    @contextlib.contextmanager
    def _change_of_voters(self) -> Iterator[None]:
        """Removes a voter, or adds the missing one. The faults of the block may interrupt the change."""
        nodes = self._runs.cluster.nodes
        by, other = self._rng.sample(nodes, 2)
        rows = ask(nodes[0], "voters", "--timeout", "2").data.get("voters", ())
        missing = [row["node"] for row in rows if not row["enrolled"]]
        words = ("voters", "add", *missing) if missing else ("voters", "remove", other.name)
        self._runs.log(f"{by.name}: polity {' '.join(words)}")
        with by.popen(*words):
            self._wait(self._rng.uniform(0.2, 1.5))
            yield

    def _cut_power(self, name: str) -> None:
        self._runs.kill_machine(name)
        self._powered_off.add(name)

    def _cut_all_power(self, name: str) -> None:
        """The other nodes boot at once, and only their ledgers know of the command on `name`."""
        self._runs.cluster.isolate(name)
        for node in self._runs.cluster.nodes:
            if node.name != name and node.name not in self._runs.paused_machines:
                self._runs.kill_machine(node.name)
                make_room(node.state_dir)
                unstall(node)
                date_leases_before_boot(node)
                node.spawn_serf()
                self._start_newer_agent(node)
                node.start_voter()

    def _stall_disks(self, name: str) -> None:
        """Stalls the disk of this node and of random others, and sometimes cuts the node off too."""
        flush_s = self._rng.choice((2.0, inf))
        for node in self._runs.cluster.nodes:
            if node.name == name or self._rng.random() < 0.7:
                self._runs.log(f"flushes take {flush_s:g} s on {node.name}")
                stall(node, flush_s)
                self._stalled.add(node.name)
        if self._rng.random() < 0.5:
            self._cut(name)

    def _stop_agent(self, name: str) -> None:
        """Stops or reloads the agents of random nodes, and sometimes cuts this node off."""
        for node in self._rng.sample(self._runs.cluster.nodes, 3):
            number = self._rng.choice((signal.SIGTERM, signal.SIGHUP))
            self._runs.log(f"{number.name} to the agent of {node.name}")
            if (pid := node.voter_pid) is not None:
                os.kill(pid, number)
        if self._rng.random() < 0.5:
            self._cut(name)

    def _change_programs(self, name: str) -> None:
        """Cuts the node off, and lets programs without the agents' memory answer for two other voters."""
        self._cut(name)
        for node in self._rng.sample([it for it in self._runs.cluster.nodes if it.name != name], 2):
            source, kind = self._rng.choice(self._sources), self._rng.choice(("agent", "hook", "lone hook"))
            self._runs.log(f"{node.name} gets the {kind} of {source.name}")
            if kind == "agent":
                self._replaced.add(node.name)
                replace_agent(node, source)
            else:
                hooks.add_hook(node, source)
            if kind == "lone hook":
                node.kill_voter()

    def _kill_parts(self, name: str) -> None:
        choices = (
            ("runner",),
            ("watchdog",),
            ("command",),
            ("runner", "watchdog"),
            ("watchdog", "runner", "command"),
        )
        self._hit_runs(self._runs.kill, name, *self._rng.choice(choices))

    def _pause_part(self, name: str) -> None:
        self._hit_runs(self._runs.pause, name, self._rng.choice(("runner", "watchdog")))

    def _hit_runs(self, hit: Callable[..., None], name: str, *parts: str) -> None:
        if name not in self._weakened:
            self._weakened.add(name)
            hit(name, *parts)

    def _hit_node(self, name: str) -> None:
        verb = self._rng.choice(("kill_serf", "kill_voter", "pause_serf", "pause_voter"))
        self._runs.log(f"{verb} on {name}")
        getattr(self._runs.cluster[name], verb)()

    def _fill_disk(self, name: str) -> None:
        self._runs.log(f"the disk of {name} is full")
        fill(self._runs.cluster[name].state_dir)

    def _step_clock(self, name: str) -> None:
        """Steps the wall clock of the node. Repairs do not correct it."""
        off_s = self._rng.choice((-YEAR_S, -HOUR_S, HOUR_S, YEAR_S))
        self._runs.log(f"the clock of {name} is off by {off_s:g} s")
        step(self._runs.cluster[name], off_s)

    def _cut(self, name: str) -> None:
        others = [node.name for node in self._runs.cluster.nodes if node.name != name]
        self._runs.log(f"cut {name}")
        match self._rng.randrange(4):
            case 0:
                self._runs.cluster.one_way_cut([name], others)
            case 1:
                self._runs.cluster.one_way_cut(others, [name])
            case _:
                self._runs.cluster.isolate(name)


def runs_storm(
    folder: Path, *, seed: int, seconds: float, take_over: bool = False, report: Callable[[str], None] = print
) -> Verdict:
    """Starts a cluster, causes random faults, heals it, and waits until both commands run.

    Raises Violation if a rule was broken, and SerfTimeout if a command does not run at the end.
    """
    env = TEND | steppable() | stallable(folder)
    releases = [exported(LATEST, folder)] if take_over else []
    bounds = ("--service", *SHORT_LEASE) if take_over else BOUNDS
    with (
        NetCluster(5, env=env, serf_config=hooks.SERF_CONFIG) as cluster,
        ExitStack() as disks,
        SupervisedRuns(cluster, folder, POSTS, bounds) as runs,
    ):
        for node in cluster.nodes:
            disks.enter_context(small_disk(node))
        if take_over:
            install(cluster[OLD_NODE], releases[0])
            use(cluster[OLD_RUNS_NODE], releases[0])
        try:
            assert cluster["n1"].polity("found", "--expect", "5", "--wait").returncode == OK
            runs.restart()
            _wait_at_work(runs, 0.0)
            jobs = SlotJobs(runs, folder, PERIODS_S, BOUNDS)
            injector = FaultInjector(
                runs, jobs, Random(f"{seed} runs"), changes_voters=take_over, releases=releases
            )

            def is_enough() -> bool:
                """On a busy machine few faults fit into the time, and they may all miss the holders."""
                so_far = runs.evaluate(instant_s=INSTANT_S)
                return so_far.handovers >= _LEAST_HANDOVERS and so_far.wrote >= _LEAST_WRITES

            count = injector.run(seconds, is_enough)
            injector.undo()
            cluster.heal()
            _wait_at_work(runs, boottime_s())
            wait_for(jobs.are_over, _WAIT_LIMIT_S, "all slots to be run")
            verdict = runs.evaluate(instant_s=INSTANT_S)
            slots = jobs.evaluate()
            assert injector.beaten, "no fault has hit a holder that only beats had renewed"
        except BaseException:
            report(runs.evidence())
            raise
        codes = dict(sorted(runs.codes.items()))
        epoch = ask(cluster["n1"], "voters").data["epoch"]
        attacks = f"{count} attacks, {injector.beaten} on beats"
        report(f"seed {seed}: {attacks}, {verdict}; {slots}; epoch {epoch}; runs ended with {codes}")
        return verdict


def _wait_at_work(runs: SupervisedRuns, since_s: float) -> None:
    def at_work() -> bool:
        runs.restart()
        return all(runs.at_work(role, since_s=since_s) for role in POSTS)

    wait_for(at_work, _WAIT_LIMIT_S, "both roles to be run")
