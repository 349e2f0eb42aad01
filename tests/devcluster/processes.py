"""What the tests of local clusters start, and how they find it again."""

import contextlib
import json
import subprocess
import sys
from pathlib import Path

from polity_cli.devcluster import DevNode

SLEEPER = (sys.executable, "-c", "import signal; print('voting', flush=True); signal.pause()")


def marked(mark: str) -> list[str]:
    """The command lines of all processes whose environment has the mark."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if mark.encode() in (process / "environ").read_bytes():
                found.append((process / "cmdline").read_text().replace("\0", " "))
    return found


def serf_query(node: DevNode, name: str, payload: str = "") -> list[str]:
    """The answers of the nodes to a query by `serf query`."""
    command = ["serf", "query", "-format=json", "-timeout=1s", name, payload]
    shown = subprocess.run(command, env=node.env, capture_output=True, text=True, check=True, timeout=20)
    return [answer.strip() for answer in json.loads(shown.stdout)["Responses"].values()]
