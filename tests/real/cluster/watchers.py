"""Starts watchers on nodes, and reads what they have delivered."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from polity_cli.devcluster import DevNode


def lines(path: Path) -> list[str]:
    return [line.strip() for line in path.read_text().splitlines()] if path.exists() else []


@contextmanager
def watching(node: DevNode, log: Path, *words: str) -> Iterator[subprocess.Popen[str]]:
    """Runs `polity WORDS` on a node, with its stderr in a file."""
    with log.open("a") as file:
        argv = [sys.executable, "-m", "polity_cli", *words]
        process = subprocess.Popen(argv, env=node.env, stdout=subprocess.DEVNULL, stderr=file, text=True)
    try:
        yield process
    finally:
        process.kill()
        process.wait()
