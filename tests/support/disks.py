"""Small file systems that a test can fill, which only root can mount; and disks that stall."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from math import inf
from pathlib import Path

from polity_cli.devcluster import DevNode
from tests.support.needs import demand

SMALL = ("-t", "tmpfs", "-o", "size=1m", "tmpfs")
_OF_A_NODE = ("-t", "tmpfs", "-o", "size=4m", "tmpfs")
"""Has room for the ledger's log to grow while a paused process blocks checkpoints."""


@contextlib.contextmanager
def mounted(folder: Path, *options: str) -> Iterator[str]:
    """Mounts a file system on this folder during the block. Skips the test if that is not allowed."""
    folder.mkdir(exist_ok=True)
    done = subprocess.run(["mount", *options, str(folder)], capture_output=True, text=True)
    demand(f"cannot mount here: {done.stderr.strip()}" if done.returncode else None)
    try:
        yield str(folder)
    finally:
        subprocess.run(["umount", "--lazy", str(folder)], check=True)


@contextlib.contextmanager
def small_disk(node: DevNode) -> Iterator[None]:
    """Moves the state of a node to a small disk during the block. The polity must not be bootstrapped yet."""
    node.kill_voter()
    with mounted(node.state_dir, *_OF_A_NODE):
        node.start_voter()
        yield


def fill(folder: Path | str) -> None:
    """Fills the file system of this folder."""
    with open(_filler(folder), "ab", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(b"x" * 4096)


def make_room(folder: Path | str) -> None:
    """Frees the space that `fill` used."""
    _filler(folder).unlink(missing_ok=True)


def stallable(folder: Path) -> dict[str, str]:
    """The environment for nodes whose disks a test will stall. Compiles `slow_flush.c` into this folder."""
    demand(None if shutil.which("cc") else "there is no `cc`; `scripts/setup --all` installs it")
    library, source = folder / "slow_flush.so", Path(__file__).with_name("slow_flush.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return {"LD_PRELOAD": str(library)}


def stall(node: DevNode, flush_s: float = inf) -> None:
    """Lets each flush of the node's processes take this long, until `unstall`."""
    Path(f"{node.state_dir}.flush").write_text(str(flush_s))


def unstall(node: DevNode) -> None:
    Path(f"{node.state_dir}.flush").unlink(missing_ok=True)


def _filler(folder: Path | str) -> Path:
    return Path(folder) / "filler"
