"""Runs `polity status --json` for each line of input, and then prints its exit code on a line of its own.

Each status is a fresh fork. That saves only the imports, which are most of its processor time.
"""

import gc
import os
import signal
import sys

import polity_cli.cli.monitoring.status  # noqa: F401
from polity_cli.cli.main import main

_HANGS_S = 60

if __name__ == "__main__":
    sys.argv = ["polity", "status", "--json"]
    gc.freeze()
    for _ in sys.stdin:
        if os.fork() == 0:
            signal.alarm(_HANGS_S)
            main()
        print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
