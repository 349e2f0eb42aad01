"""Real hooks beside agents. Serf's event handler does nothing until a test gives the node a hook."""

import shlex
import sys
from pathlib import Path

from tests.support.releases import ROOT

_HOOK = shlex.quote(str(Path(sys.executable).with_name("polity-hook")))
_SOURCE = '"$POLITY_STATE_DIR.hook"'
_HANDLER = f"[ -e {_SOURCE} ] || exit 0; PYTHONPATH=$(cat {_SOURCE}) exec {_HOOK}"
SERF_CONFIG = {"event_handlers": [f"{kind}:polity={_HANDLER}" for kind in ("query", "user")]}


def add_hook(node, source=ROOT):
    """Let a hook with the package in the folder `source` vote on a node that has SERF_CONFIG."""
    fresh = Path(f"{node.state_dir}.hook.new")
    fresh.write_text(str(source))
    fresh.replace(f"{node.state_dir}.hook")


def remove_hook(node):
    Path(f"{node.state_dir}.hook").unlink(missing_ok=True)
