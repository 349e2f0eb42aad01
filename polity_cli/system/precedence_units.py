"""Gives `polity agent`, Serf and the supervisors priority in systemd, so that a busy node keeps its roles.

A nice value applies only within a control group, and memory is protected only if all parent groups are. These
units therefore get a top-level slice, next to system.slice and user.slice. Users' health checks run in it
too, so its weight is no higher than that of the others. In a container, systemd skips any setting that is not
permitted.
"""

import os

from polity_cli.errors import Unfit
from polity_cli.system import precedence, systemd
from polity_cli.system.log import logger
from polity_cli.system.unit_files import FileChanges, apply

_PACKAGE_FOLDER = "/usr/lib/systemd/system"
_UNITS = ("polity.service", "serf.service", "polity-service@.service")
_DROP_IN = "10-polity-precedence.conf"
"""Sorts before the administrator's drop-ins, so that those win."""
_HEAD = "# From polity, so that a busy node keeps its roles. Change values with `systemctl edit`.\n"
_SLICE = """[Unit]
Description=polity: agent, Serf and supervisors

[Slice]
CPUWeight=100
MemoryLow=256M
"""
_SERVICE = f"""[Service]
Slice=polity.slice
Nice=-10
MemoryLow=64M
OOMScoreAdjust=-900
# By default, systemd stops the whole unit if the OOM killer ends a check or a handler.
OOMPolicy=continue
# Makes polity start users' commands without Nice= and OOMScoreAdjust=.
Environment={precedence.VARIABLE}=1
"""


def texts(folder: str) -> dict[str, str]:
    """Return the contents of each file, keyed by its path under the unit directory `folder`."""
    drop_ins = {f"{folder}/{unit}.d/{_DROP_IN}": _HEAD + _SERVICE for unit in _UNITS}
    return {f"{folder}/polity.slice": _HEAD + _SLICE, **drop_ins}


def write_for_package(root: str) -> None:
    """Write the files into the tree of Debian's package. Raises Unfit."""
    apply(FileChanges(texts(root + _PACKAGE_FOLDER), []))


def missing() -> dict[str, str]:
    """Return the files that this machine lacks. A file that is edited or masked stays as it is."""
    if not systemd.is_running() or all(map(os.path.exists, texts(_PACKAGE_FOLDER))):
        return {}
    return {path: text for path, text in texts(systemd.FOLDER).items() if not os.path.lexists(path)}


def install() -> None:
    """Write the missing files. Each unit applies them at its next start, and also works without them."""
    try:
        if files := missing():
            apply(FileChanges(files, []))
            systemd.systemctl("daemon-reload")
    except Unfit as error:
        logger.warning("cannot give polity priority over other programs for CPU and memory: %s", error)
