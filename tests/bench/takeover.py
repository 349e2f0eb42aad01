"""`scripts/bench takeover`, `busy` and `loss`: a service with a short lease on three hosts in namespaces.

They need root. An outage lasts from the fault until the first instruction of the next command, or until
another keepalived has the address. The two take turns.
"""

import os
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from polity_cli.devcluster.children import Children
from polity_cli.system.clock import boottime_s
from tests.bench.keepalived import keepalived
from tests.real.netns.namespace import ENV, obstacle
from tests.real.netns.outages import FAULTS, LEASE_S, ROLE, outage_s, service, wait_until_steady

_BEYOND_LEASE_S = 0.5
_SPINNERS_PER_CORE = 4
_SPIN = "while :; do :; done"
_WRITE = 'while :; do dd if=/dev/zero of="$0" bs=1M count=32 conv=fsync; done'


def measure_take_overs(report, rounds, lease_s):
    if reason := obstacle():
        sys.exit(f"not here: {reason}")
    if shutil.which("keepalived", path=ENV["PATH"]) is None:
        sys.exit("not here: there is no `keepalived`; as root, `scripts/bench` installs it")
    with TemporaryDirectory() as folder, service(Path(folder), lease_s) as runs, keepalived() as peer:
        for fault in FAULTS:
            ours, theirs, peer.overlaps = [], [], 0
            for _ in range(rounds):
                ours.append(outage_s(runs, fault, lease_s))
                wait_until_steady(runs)
                theirs.append(peer.outage_s(fault))
                print(f"    {fault}: {ours[-1]:.2f} s, keepalived {theirs[-1]:.2f} s", file=sys.stderr)
            runs.evaluate(instant_s=0)
            what, aim_s = f"{fault}: --lease {lease_s} is back", lease_s + _BEYOND_LEASE_S
            report.at_most(f"{what}, longest of {rounds}", max(ours), aim_s, "s", "no two ran at once")
            detail = (
                f"{median(ours):.2f} s / {median(theirs):.2f} s; keepalived's longest {max(theirs):.2f} s, "
                f"two masters {peer.overlaps} times"
            )
            report.at_most(f"{what}, to keepalived", median(ours) / median(theirs), 1, "x", detail)


def measure_busy_machine(report, seconds, lease_s, only_writer):
    """Counts how often a healthy service is ended while other processes take the disk, and all cores."""
    if reason := obstacle():
        sys.exit(f"not here: {reason}")
    spinners = 0 if only_writer else _SPINNERS_PER_CORE * len(os.sched_getaffinity(0))
    with TemporaryDirectory() as folder, service(Path(folder), lease_s) as runs:
        wait_until_steady(runs)
        began_s = boottime_s()
        with closing(Children()) as load:
            for script in (*[_SPIN] * spinners, _WRITE):
                argv = ["sh", "-c", script, f"{folder}/load"]
                load.spawn(argv, env=ENV, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            while boottime_s() < began_s + seconds:
                runs.restart()
                time.sleep(1)
            average = os.getloadavg()[0]
        restarts = _restarts(runs, began_s)
    detail = f"{spinners} busy loops and a writer that syncs; load {average:.1f}"
    report.at_most(f"--lease {lease_s}: healthy service ended in {seconds} s", restarts, 0, "", detail)


def measure_packet_loss(report, seconds):
    """Counts how often a healthy service is ended while a fifth of all packets is lost."""
    if reason := obstacle():
        sys.exit(f"not here: {reason}")
    with ExitStack() as stack:
        folders = [Path(stack.enter_context(TemporaryDirectory())) for _ in range(2)]
        new, old = [stack.enter_context(service(folder)) for folder in folders]
        old.cluster.resend_as_old_kernels()
        kernels = {f"Linux {os.uname().release}": new, "TCP resends after 200 ms, as before Linux 6.15": old}
        for runs in kernels.values():
            wait_until_steady(runs)
            runs.cluster.loss(20)
        began_s = boottime_s()
        while boottime_s() < began_s + seconds:
            for runs in kernels.values():
                runs.restart()
            time.sleep(1)
        what = f"--lease {LEASE_S}, a fifth of the packets lost: ended in {seconds} s"
        for kernel, runs in kernels.items():
            report.at_most(what, _restarts(runs, began_s), 0, "", kernel)


def _restarts(runs, since_s):
    wait_until_steady(runs)
    runs.evaluate(instant_s=0)
    restarts = sum(e.kind == "start" and e.role == ROLE and e.at > since_s for e in runs.events())
    if restarts:
        print(runs.evidence(), file=sys.stderr)
    return restarts
