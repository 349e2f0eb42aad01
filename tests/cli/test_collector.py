"""The garbage collector is disabled during a command's imports, and never afterwards."""

import subprocess
import sys

import pytest

from tests.support.commands import environment

PROGRAM = """
import gc, os, sys

class Spy:
    def find_spec(self, name, *_):
        if name in ("click", "polity_cli.cli.roles.who"):
            print(name, gc.isenabled(), flush=True)
        if name == os.environ["BROKEN"]:
            raise ImportError(name)

def leave(code, leave=os._exit):
    print("exit", gc.isenabled(), flush=True)
    leave(code)

sys.meta_path.insert(0, Spy())
os._exit = leave
try:
    from polity_cli.cli.main import main
except ImportError:
    leave(1)
print("main", gc.isenabled(), flush=True)
main()
"""
WHOLE_RUN = ["click False", "main True", "polity_cli.cli.roles.who False", "exit True"]


@pytest.mark.parametrize(
    ("broken", "expected"),
    [("", WHOLE_RUN), ("polity_cli.cli.roles.who", WHOLE_RUN), ("click", ["click False", "exit True"])],
)
def test_the_collector_is_enabled_again_even_if_an_import_fails(broken, expected):
    command = [sys.executable, "-c", PROGRAM, "who", "--no-such-option"]
    done = subprocess.run(command, env=environment(BROKEN=broken), capture_output=True, text=True)
    assert done.stdout.splitlines() == expected
