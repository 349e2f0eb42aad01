"""`scripts/bench soak`: memory and open files of a process that runs elections for long, and of its agent."""

import os
import sys
import time
from pathlib import Path

from tests.bench.voters import three_voters


def measure_long_life(report, elections):
    """Every election is won. Nine of ten are for a new role, so that memory for each role would show too."""
    with three_voters() as (node, polity):
        pids = {"the process": os.getpid(), "its agent": node.voter_pid}
        marks = []
        began = time.monotonic()
        for number in range(1, elections + 1):
            if number % 10:
                assert polity.run_election(f"role-{number}").result().term == 1
            else:
                polity.run_recall_election("role", term=polity.run_election("role").result().term).result()
            if number in (elections // 10, elections // 2, elections):
                seen = {who: (resident_mb(pid), _open_files(pid)) for who, pid in pids.items()}
                marks.append(seen)
                what = "; ".join(f"{who} {mb:.1f} MB, {files} files" for who, (mb, files) in seen.items())
                print(f"  {number:,} elections, {time.monotonic() - began:.0f} s: {what}", file=sys.stderr)
    first, middle, last = marks
    for who, (mb, files) in last.items():
        # Python keeps some thousand free objects of each size. That takes a few thousand elections.
        report.at_most(f"{who}: memory at the end, to that at half-time", mb / middle[who][0], 1.03, "x")
        report.at_most(f"{who}: more open files than after a tenth", files - first[who][1], 3, "")


def resident_mb(pid):
    return int(Path(f"/proc/{pid}/status").read_text().split("VmRSS:")[1].split()[0]) / 1024


def _open_files(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))
