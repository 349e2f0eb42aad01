"""`python worker.py HISTORY STATE [SECONDS]`: the command that `polity run` starts in these tests.

It ignores TERM and appends a line to the shared file HISTORY forty times a second, for SECONDS or for ever.
Twice a second it writes to the resource that the role protects, under `polity guard` with the state file
STATE, unless that is empty, and records the result. `tests/proofs/checkers/runs.py` judges the file.

It imports only the standard library because it is started often.
"""

import json
import os
import signal
import subprocess
import sys
import time

HEARTBEAT_S = 0.025
WRITE_EVERY_S = 0.5
_WRITE = 'read -r up _ </proc/uptime; printf \'\\n%s "at": %s}\\n\' "$2" "$up" >>"$1"'
REFUSED = 3


def main(history: str, state: str, lasts_s: str = "inf") -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    env = os.environ
    me = {
        "role": env["POLITY_ROLE"],
        "term": int(env["POLITY_TERM"]),
        "node": env["POLITY_NODE"],
        "run": f"{os.getpid()}-{time.clock_gettime_ns(time.CLOCK_BOOTTIME)}",
        "slot": env["POLITY_SLOT"],
    }
    file = os.open(history, os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def note(kind: str) -> None:
        at = time.clock_gettime(time.CLOCK_BOOTTIME)
        os.write(file, b"\n%b\n" % json.dumps({"kind": kind, **me, "at": at}).encode())

    text = json.dumps({"kind": "wrote", **me})[:-1] + ","
    guard = [sys.executable, "-m", "polity_cli", "guard", "--state", state, "--wait", "5", "--"]
    write = [*guard, "/bin/sh", "-c", _WRITE, "sh", history, text]
    writing: subprocess.Popen[bytes] | None = None
    due = 0.0
    note("start")
    until = time.monotonic() + float(lasts_s)
    while writing is not None or time.monotonic() < until:
        if state and writing is None and due <= time.monotonic() < until:
            writing = subprocess.Popen(write, stderr=subprocess.DEVNULL)
            due = time.monotonic() + WRITE_EVERY_S
        elif writing is not None and writing.poll() is not None:
            if writing.returncode == REFUSED:
                note("refused")
            writing = None
        time.sleep(HEARTBEAT_S)
        note("beat")
    note("end")


if __name__ == "__main__":
    main(*sys.argv[1:])
