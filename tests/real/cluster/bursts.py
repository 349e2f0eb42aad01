"""Many jobs that start at the same moment on all nodes, as cron starts them."""

import shlex
import subprocess
import time
from collections import Counter
from contextlib import contextmanager
from typing import NamedTuple

from polity_cli.core.config.serf_handler import hook_path
from polity_cli.devcluster import DevCluster
from tests.real.cluster.commands import bootstrapped


class Burst(NamedTuple):
    """`ran` counts the commands of each job, and `messages` the hooks that each node has started."""

    ran: Counter
    codes: Counter
    stderr: list[str]
    messages: float
    seconds: float


@contextmanager
def slow_cluster(size, hook_s):
    """A working cluster whose hooks take `hook_s` at least, and count themselves. With 0 it has agents."""
    handler = f'sleep {hook_s} & printf . >>"$POLITY_STATE_DIR/../hooks"; {shlex.quote(hook_path())}; wait'
    with DevCluster(size, voters="hook" if hook_s else "agent", handler=handler) as cluster:
        yield bootstrapped(cluster, "--timeout", "60")


def run_jobs(cluster, jobs, job_s, *, limit_s):
    """Starts the same crontab of `polity run` on each node."""
    run = "polity run job$job --slot-id 1 --conflict-exit-code 0"
    return _burst(cluster, jobs, f'{run} -- sh -c "echo $job >>ran; sleep {job_s}"', limit_s)


def elect_jobs(cluster, jobs, *, limit_s):
    """Starts the same crontab of `polity elect` on each node. Losers say who has won, so that is dropped."""
    elect = "polity elect role$job >/dev/null 2>$$.$job"
    line = f"if {elect}; then echo $job >>ran; else test $? = 3 || cat $$.$job >&2; fi"
    return _burst(cluster, jobs, line, limit_s)


def _burst(cluster, jobs, line, limit_s):
    folder = cluster.folder
    for name in ("ran", "codes", "stderr"):
        (folder / name).write_text("")
    script = f"for job in $(seq {jobs}); do ({line}; echo $? >>codes) 2>>stderr & done; wait"
    before, started_s = _hooks(cluster), time.monotonic()
    # timeout(1) ends its whole process group.
    command = ["timeout", str(limit_s), "sh", "-c", script]
    crons = [
        subprocess.Popen(command, env=node.env, cwd=folder, stdin=subprocess.DEVNULL)
        for node in cluster.nodes
    ]
    for cron in crons:
        cron.wait()
    ran, codes, stderr = ((folder / name).read_text().splitlines() for name in ("ran", "codes", "stderr"))
    messages = (_hooks(cluster) - before) / len(cluster.nodes)
    return Burst(
        Counter(map(int, ran)), Counter(map(int, codes)), stderr, messages, time.monotonic() - started_s
    )


def _hooks(cluster):
    files = [node.state_dir.parent / "hooks" for node in cluster.nodes]
    return sum(file.stat().st_size for file in files if file.exists())
