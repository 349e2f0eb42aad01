"""Compares the duration of an election with that of the latest release, in turns on the same voters."""

import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from polity_cli import Polity
from polity_cli.devcluster import DevCluster
from tests.real.cluster.commands import bootstrapped
from tests.support.releases import LATEST, exported

_CASES = "vacant", "held", "lost"
_NOISE = 1.2
"""The ratio up to which an election counts as no slower."""
_RENEWAL_AIM = 1.15
_WARM_UPS = 2
"""The first rounds win the roles and fill the caches."""
_SETTLE_S = 0.03
"""Lets the voters save the previous announcement."""
_PROGRAM = """
import contextlib, sys, time, polity_cli
with polity_cli.Polity() as polity:
    for role in sys.stdin:
        started_s = time.perf_counter()
        with contextlib.suppress(polity_cli.LostElection):
            polity.run_election(role.strip()).result()
        print(time.perf_counter() - started_s, flush=True)
"""


def measure_election_time(report, rounds):
    times_s = defaultdict(list)
    with ExitStack() as stack:
        source = exported(LATEST, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        node, other, _ = bootstrapped(stack.enter_context(DevCluster(3, voters="agent"))).nodes
        rival = stack.enter_context(Polity(rpc_addr=other.rpc_addr, state_dir=other.state_dir))
        rival.run_election("taken").result()
        versions = {"now": node.env, LATEST: node.env | {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"}}
        callers = {}
        for version, env in versions.items():
            callers["run_election", version] = _program(stack, env)
            callers["polity elect", version] = _command(env)
        for _ in range(rounds):
            for (caller, version), elect in callers.items():
                for case in _CASES:
                    time.sleep(_SETTLE_S)
                    times_s[caller, case, version].append(elect("taken" if case == "lost" else "free"))
                rival.run_recall_election("free").result()
    for caller in ("run_election", "polity elect"):
        for case in _CASES:
            name = f"{caller}, {case}, to that of {LATEST}"
            report.ratio(name, times_s[caller, case, "now"], times_s[caller, case, LATEST], _NOISE)


def measure_renewal(report, rounds):
    """Compares `polity elect --lease` on the holder with the latest release's repeated elections."""
    with ExitStack() as stack:
        source = exported(LATEST, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        node = bootstrapped(stack.enter_context(DevCluster(3, voters="agent"))).nodes[0]
        old = node.env | {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"}
        callers = {
            "renewed": _command(node.env, "--lease", "90"),
            "plain": _command(old),
            "take-over": _command(old, "--take-over"),
        }
        times_s = defaultdict(list)
        for _ in range(rounds + _WARM_UPS):
            for role, elect in callers.items():
                time.sleep(_SETTLE_S)
                times_s[role].append(elect(role))
    for kind in ("plain", "take-over"):
        name = f"a renewal, to a repeated {kind} election of {LATEST}"
        report.ratio(name, times_s["renewed"][_WARM_UPS:], times_s[kind][_WARM_UPS:], _RENEWAL_AIM)


def _program(stack, env):
    pipe = subprocess.PIPE
    argv = [sys.executable, "-c", _PROGRAM]
    program = stack.enter_context(subprocess.Popen(argv, env=env, stdin=pipe, stdout=pipe, text=True))

    def elect(role):
        print(role, file=program.stdin, flush=True)
        return float(program.stdout.readline())

    return elect


def _command(env, *options):
    def elect(role):
        started_s = time.perf_counter()
        code = subprocess.call(
            [sys.executable, "-m", "polity_cli", "elect", role, "--quiet", *options], env=env
        )
        assert code == (3 if role == "taken" else 0)
        return time.perf_counter() - started_s

    return elect
