"""A cluster of five voters and many non-voters on loopback, their runs, and what each node uses."""

import base64
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from polity_cli.core.client.local import voter_nodes
from polity_cli.core.transport.endpoint import tag_name
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.devcluster import DevCluster, wait_for
from polity_cli.devcluster.children import Children, alive
from polity_cli.errors import SerfError
from polity_cli.system.processes import family, signal_all
from tests.real.cluster.cron_run import serf_queries

VOTERS = 5
LIMIT_S = 180
"""For each wait. All nodes share one machine, so only a cluster that is stuck should reach this."""
_POLITY = str(Path(sys.executable).parent / "polity")
_LOWEST_PRIORITY = '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"'
_CONNECTION = re.compile(r"(\S+\s+\S+)\s+users:\(\(\S+?,pid=(\d+),.*\n(.*)")


@contextmanager
def fleet(**other_options):
    """Five voters, set up as by `polity init`: with a key, and with agents that tend the voter list."""
    options = {
        "serf_config": {"encrypt_key": base64.b64encode(os.urandom(32)).decode()},
        "env": {"POLITY_TEND": "1"},
        "log_level": "warn",
    }
    with (
        DevCluster(VOTERS, voters="agent", **options, **other_options) as cluster,
        closing(Children()) as children,
    ):
        bootstrapping = cluster.nodes[0].polity("found", "--expect", str(VOTERS), "--wait")
        assert bootstrapping.returncode == 0, bootstrapping.stderr
        with closing(Fleet(cluster, children)) as made:
            yield made


class Fleet:
    def __init__(self, cluster, children):
        self.cluster = cluster
        self.nodes = cluster.nodes
        self.runs = {}
        """The latest run of each node."""
        self._children = children
        self._read = Counter()

    def close(self):
        self.kill_runs(*self.runs)

    def grow(self, size):
        new = []
        for _ in range(size - len(self.nodes)):
            await_calm()
            new.append(self.cluster.add_node(voters="non-voter"))
        for node in new:
            path = ledger_path(str(node.state_dir), "polity", node.name)
            wait(lambda at=(path, node.name): voter_nodes(*at), f"{node.name} to learn who votes")
        self.sync_members()

    def sync_members(self):
        """Has each Serf exchange its whole state now, as it does by itself only once a minute."""
        for node in self.nodes[1:]:
            await_calm()
            node.join([self.nodes[0].bind_addr], timeout_s=LIMIT_S)
        self.wait_for_ports()

    def wait_for_ports(self):
        """Waits until each node sees the present direct port of each voter."""
        voters = self.nodes[:VOTERS]
        ports = {it.name: wait(lambda it=it: _ports(it).get(it.name), f"{it.name}'s port") for it in voters}
        for node in self.nodes:
            wait(lambda node=node: _ports(node) == ports, f"{node.name} to see the voters' ports")

    def run(self, node, *options, script, wrapper=()):
        """Starts `polity run`. The script's folder is the cluster's."""
        argv = [_POLITY, "run", *options, "--", "sh", "-c", f'cd "$0"; {script}', str(self.cluster.folder)]
        with (node.folder / "run.log").open("a") as log:
            self.runs[node] = self._children.spawn([*wrapper, *argv], env=node.env, stdout=log, stderr=log)

    def run_everywhere(self, *options, script):
        """The runs get the lowest priority. On machines of their own, their start would starve no voter."""
        for node in self.nodes:
            self.run(node, *options, script=script, wrapper=("sh", "-c", _LOWEST_PRIORITY, "sh"))

    def wait_for_runs(self):
        """Returns how many runs have failed or are stuck."""
        with suppress(SerfError):
            wait(lambda: not any(map(alive, self.runs.values())), "the runs to end")
        runs = list(self.runs.values())
        self.kill_runs(*self.runs)
        return sum(run.returncode != 0 for run in runs)

    def kill_runs(self, *nodes):
        runs = [self.runs.pop(node) for node in nodes]
        pids = [pid for run in runs if alive(run) for pid in family(run.pid)]
        for number in (signal.SIGSTOP, signal.SIGKILL):  # no watchdog may see its run die
            signal_all(pids, number)
        self._children.end(*runs)

    def lines(self, name):
        """The lines that the scripts have appended to a file, as lists of words."""
        path = self.cluster.folder / name
        return [line.split() for line in path.read_text().splitlines()] if path.exists() else []

    def new_lines(self, log):
        """What the nodes have added to their `voter.log` or `run.log` since the last call."""
        lines = []
        for node in self.nodes:
            if (path := node.folder / log).exists():
                found = path.read_text().splitlines()
                lines += [f"{node.name}: {line}" for line in found[self._read[path] :]]
                self._read[path] = len(found)
        return lines

    def queries(self):
        return serf_queries(self.cluster.running[-1])

    def usage(self, seconds):
        """For each node, by what is counted: the rates over this time, and the amounts at its end."""
        before, packets_before = self._counters(), _packets()
        started_s = time.monotonic()
        time.sleep(seconds)
        after, packets = self._counters(), _packets()
        seconds = time.monotonic() - started_s
        usage = {}
        for node in self.nodes:
            usage[node] = {key: (count - before[node][key]) / seconds for key, count in after[node].items()}
            own, own_before = packets[node.voter_pid], packets_before[node.voter_pid]
            usage[node]["packets"] = sum(n - own_before.get(it, 0) for it, n in own.items()) / seconds
            usage[node]["connections"] = len(own)
            for kind, pids in self._processes(node).items():
                usage[node][f"{kind} MB"] = sum(map(resident_mb, pids))
        return usage

    def agents_cpu_s(self):
        return sum(processor_s(node.voter_pid) for node in self.nodes)

    def _processes(self, node):
        run = list(family(self.runs[node].pid)) if node in self.runs else []
        return {"agent": [node.voter_pid], "serf": [node.serf_pid], "run": run}

    def _counters(self):
        counters = {node: Counter() for node in self.nodes}
        for node, own in counters.items():
            for kind, pids in self._processes(node).items():
                own[f"{kind} %"] = 100 * sum(map(processor_s, pids))
                own["kB written"] += sum(_field(pid, "io", "write_bytes") for pid in pids) / 1000
        return counters


def wait(predicate, what):
    return wait_for(predicate, LIMIT_S, what)


def await_calm():
    """Every Serf agent works on each join. On one machine, quick joins starve them into false failures."""
    with suppress(SerfError):
        wait_for(lambda: int(Path("/proc/loadavg").read_text().split()[3].split("/")[0]) <= 3, 10, "calm")


def _ports(node):
    with node.serf(timeout_s=LIMIT_S) as serf:
        tag = tag_name("polity")
        voters = serf.members_filtered(tags={"polity": "voter"})
        return {member.name: member.tags[tag] for member in voters if tag in member.tags}


def processor_s(pid):
    """By the clock of the process, since the ticks in /proc are too coarse for an idle agent."""
    with suppress(OSError):
        return time.clock_gettime(~pid << 3 | 2)  # what clock_getcpuclockid(3) returns
    return 0.0


def resident_mb(pid):
    return _field(pid, "status", "VmRSS") / 1024


def _field(pid, file, name):
    with suppress(OSError):
        if found := re.search(rf"^{name}:\s*(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE):
            return int(found[1])
    return 0


def _packets():
    """By process and direct connection: the packets with data so far, in both directions."""
    argv = ["ss", "-Htinp", "state", "established", "( sport = :7374 or dport = :7374 )"]
    packets = defaultdict(dict)
    for ends, pid, details in _CONNECTION.findall(subprocess.check_output(argv, text=True)):
        counts = re.findall(r"data_segs_\w+:(\d+)", details)
        packets[int(pid)][tuple(ends.split())] = sum(map(int, counts))
    return packets
