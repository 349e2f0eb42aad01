"""Steps the wall clock of one node while its processes run; see `wrong_clock/sitecustomize.py`."""

import os
from pathlib import Path

from polity_cli.devcluster import DevNode

HOUR_S = 3600.0
YEAR_S = 365.25 * 86_400


def steppable() -> dict[str, str]:
    """The environment for nodes whose clocks a test will step."""
    paths = [str(Path(__file__).parent / "wrong_clock"), *filter(None, [os.environ.get("PYTHONPATH")])]
    return {"PYTHONPATH": os.pathsep.join(paths)}


def step(node: DevNode, off_s: float) -> None:
    """Sets the error of the node's wall clock."""
    fresh = Path(f"{node.state_dir}.clock.new")
    fresh.write_text(str(off_s))
    os.replace(fresh, f"{node.state_dir}.clock")
