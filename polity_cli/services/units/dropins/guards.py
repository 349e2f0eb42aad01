"""Finds the removed or dropped units that cannot start. `setup/removed_standby.py` writes their guards."""

import fnmatch
import os
from glob import glob

from polity_cli.system import systemd
from polity_cli.system.unit_files import DROP_IN, FileChanges, read

HEAD = """\
# Written by `polity service remove`, because another node had this service. Repeat that command to delete it.
# The definition was: """
_NO_CHANGES = FileChanges({}, [])


def guarded_units(changes: FileChanges = _NO_CHANGES) -> list[str]:
    """Return the units on this machine that a guard keeps from starting, once `changes` have been applied."""
    texts = {}
    for folder in (systemd.FALLBACK_UNIT_FOLDER, systemd.FOLDER):  # a drop-in in /etc hides the other copy
        pattern = f"{folder}/*.d/{DROP_IN}"
        for path in {*glob(pattern), *fnmatch.filter(changes.written, pattern)}.difference(changes.deleted):
            unit = os.path.basename(os.path.dirname(path)).removesuffix(".d")
            texts[unit] = changes.written.get(path) or read(path)
    return sorted(unit for unit, text in texts.items() if text.startswith(HEAD))
