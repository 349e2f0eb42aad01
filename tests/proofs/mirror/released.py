"""Loads the mirror code of a release beside the current code, so that simulated nodes can run either."""

import atexit
import re
import shutil
import tempfile
from functools import cache
from importlib import import_module
from pathlib import Path

from polity_cli.services.units import storage
from tests.support.releases import exported, respelled

RELEASE = "6dbe0d46"
_CURRENT = "polity_cli.units.storage.mirror"
_RELEASED = "polity_cli.services.units.storage.released_mirror"
_RENAMED = {
    "Flaw": "ServiceProblem",
    "wire.ties": "wire.managed_services",
    "patience_s": "wait_limit_s",
    "flaws": "problems",
    "flaws_without_fence": "problems_without_fence",
}
"""The current spelling of names that the release's mirror code shares with other packages and the tests."""


@cache
def released_mirror():
    """Return the release's `mirror` package. It uses the current versions of all other packages."""
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    package = folder / "released_mirror"
    package.mkdir()
    for path in exported(RELEASE, folder).glob("polity_cli/units/storage/mirror/*.py"):
        source = respelled(path.read_text()).replace(_CURRENT, _RELEASED)
        for old, new in _RENAMED.items():
            source = re.sub(rf"\b{re.escape(old)}\b", new, source)
        (package / path.name).write_text(source)
    storage.__path__.append(str(folder))
    try:
        import_module(f"{_RELEASED}.storage")
    finally:
        storage.__path__.remove(str(folder))
    return import_module(_RELEASED)
