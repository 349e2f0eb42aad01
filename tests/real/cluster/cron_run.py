"""Runs one polity command on many nodes in the same instant, as cron does on separate machines.

The commands are forked from one process that has loaded polity. On shared cores, starting a Python program
for each node would spread them over many seconds.
"""

import json
import os
import subprocess
import sys
import time
from importlib import import_module
from typing import NamedTuple

_PRELOADED = {
    "elect": ("polity_cli.cli.roles.elect", "polity_cli.core.election.leased_election"),
    "run": ("polity_cli.cli.runs.run", "polity_cli.cli.runs.execution"),
}


class Exit(NamedTuple):
    code: int
    after_s: float
    started_at: float
    """The Unix time at which all commands started."""


def cron_run(nodes, *arguments, source=None, output=None):
    """Return the `Exit` of each node's command, the earliest first.

    `source` is a folder with another release, and `output` a file for what the commands print.
    """
    request = json.dumps([arguments, [node.env for node in nodes]])
    env = os.environ | ({"PYTHONPATH": str(source)} if source else {})
    exits = subprocess.check_output(
        [sys.executable, "-P", __file__], input=request, text=True, env=env, stderr=output
    )
    return [Exit(*each) for each in json.loads(exits)]


def serf_queries(node):
    """Return how many queries Serf has carried, or fewer if some were sent at the same moment."""
    with node.serf() as serf:
        return int(serf.stats()["serf"]["query_time"])


def _main():
    arguments, environments = json.load(sys.stdin)
    main = import_module("polity_cli.cli.main").main
    for module in _PRELOADED[arguments[0]]:
        import_module(module)
    gate, opener = os.pipe()
    for environment in environments:
        if os.fork() == 0:
            os.close(opener)
            os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
            os.environ.update(environment)
            sys.argv = ["polity", *arguments]
            os.read(gate, 1)
            main()
    started_s, started_at = time.monotonic(), time.time()
    os.close(opener)
    exits = [
        Exit(os.waitstatus_to_exitcode(os.wait()[1]), time.monotonic() - started_s, started_at)
        for _ in environments
    ]
    print(json.dumps(exits))


if __name__ == "__main__":
    _main()
