"""Compares `polity run` with the latest release, with and without a terminal, in turns on the same voters."""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path

from polity_cli.devcluster import DevCluster
from polity_cli.system.process_stat import has_name
from polity_cli.system.processes import family
from tests.real.cluster.commands import bootstrapped
from tests.support.releases import LATEST, ROOT, exported

_NOISE = 1.03
"""The ratio up to which a lock counts as no slower and no larger."""
_SETTLE_S = 0.03
"""Lets the voters save the previous announcement."""
_PLACES = {False: "without a terminal", True: "on a terminal"}


def measure_lock_time(report, rounds):
    times_s, memory_mb = defaultdict(list), defaultdict(list)
    with ExitStack() as stack:
        sources = {
            "now": ROOT,
            LATEST: exported(LATEST, Path(stack.enter_context(tempfile.TemporaryDirectory()))),
        }
        node = bootstrapped(stack.enter_context(DevCluster(3, voters="agent"))).nodes[0]
        cases = list(product(_PLACES, sources))
        for measure, results, count in (_private_mb, memory_mb, 3), (_time_s, times_s, rounds):
            for _ in range(count):
                cases.reverse()
                for has_terminal, version in cases:
                    time.sleep(_SETTLE_S)
                    env = node.env | {"PYTHONPATH": str(sources[version])}
                    results[has_terminal, version].append(measure(env, has_terminal))
    for has_terminal, place in _PLACES.items():
        keys = [(has_terminal, version) for version in sources]
        report.ratio(f"time of a lock {place}, to that of {LATEST}", *map(times_s.get, keys), _NOISE)
        now_mb, old_mb = (statistics.median(memory_mb[key]) for key in keys)
        detail = f"{now_mb:.1f} MB / {old_mb:.1f} MB"
        report.at_most(f"private memory {place}, to that of {LATEST}", now_mb / old_mb, _NOISE, "x", detail)


@contextmanager
def _lock(env, has_terminal, *command):
    """Start a lock in a new session. Yield the process, and a descriptor for typing its input."""
    ours, theirs = os.openpty()
    session = ["setsid", "--ctty"] if has_terminal else ["setsid"]
    argv = [*session, sys.executable, "-P", "-m", "polity_cli", "run", "bench", "--", *command]
    with subprocess.Popen(argv, env=env, stdin=theirs, stdout=subprocess.PIPE) as run:
        yield run, ours
    os.close(ours)
    os.close(theirs)
    assert run.returncode == 0


def _time_s(env, has_terminal):
    started_s = time.perf_counter()
    with _lock(env, has_terminal, "true") as (run, _):
        run.wait()
        return time.perf_counter() - started_s


def _private_mb(env, has_terminal):
    """Return the anonymous memory of polity's processes. A page that they share counts once."""
    with _lock(env, has_terminal, "sh", "-c", "echo; read _") as (run, keyboard):
        try:
            run.stdout.readline()
            time.sleep(1)
            pids = [pid for pid in family(run.pid) if not has_name(pid, b"sh")]
            texts = [Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids]
        finally:
            os.write(keyboard, b"\n")
    return sum(int(text.partition("Pss_Anon:")[2].split()[0]) for text in texts) / 1024
