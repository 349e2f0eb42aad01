"""A process of the latest release finds what it still needs when today's files replace its own.

`test_preload.py` covers the imports inside functions.
"""

import subprocess
import sys

import pytest

from tests.support.imports import PACKAGE
from tests.support.releases import LATEST, exported


@pytest.mark.parametrize("module", ["__main__", "roles/failover/hook_process"])
def test_a_module_that_a_process_starts_with_python_m_is_still_there(module):
    assert (PACKAGE / f"{module}.py").is_file()


IDLE_PROGRAM = """
import os, polity_cli
os.remove("polity_cli")
os.symlink(input(), "polity_cli")
for name in polity_cli.__all__:
    getattr(polity_cli, name)
"""


@pytest.mark.slow
def test_a_program_that_has_only_imported_the_package_finds_all_its_names(tmp_path):
    (tmp_path / "polity_cli").symlink_to(exported(LATEST, tmp_path) / "polity_cli")
    command = [sys.executable, "-c", IDLE_PROGRAM]
    subprocess.run(command, cwd=tmp_path, env={}, input=str(PACKAGE), text=True, check=True)
