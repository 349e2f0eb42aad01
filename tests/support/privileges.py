"""An unprivileged user, and a program like sudo(8) that lets it become root."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.needs import demand

AS_NOBODY = (
    *("setpriv", "--reuid", "65534", "--clear-groups"),
    # The user may access files that the tests created as root, and has capabilities like some services.
    *("--inh-caps", "+dac_override,+setuid", "--ambient-caps", "+dac_override,+setuid"),
)
"""A command prefix that runs a program as the user nobody."""


@pytest.fixture
def sudo() -> Iterator[str]:
    """A command prefix that lets any user run a program as root."""
    demand(None if os.geteuid() == 0 else "only root gives privileges away")
    setpriv = shutil.which("setpriv")
    assert setpriv is not None
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # folders of pytest are private to root
        program = Path(folder, "like-sudo")
        shutil.copy(setpriv, program)
        program.chmod(0o4755)
        yield f"{program} --reuid 0"
