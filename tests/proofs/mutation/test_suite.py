"""`scripts/mutate` counts a mutant as caught only if the mutant makes a test fail."""

import os
import subprocess
import sys

import pytest

from tests.support.releases import ROOT

SOURCE = """
class Votes(int):
    @property
    def is_quorum(self):
        if self < 0:
            return None
        return self >= 2
"""
TESTS = """
import os
from votes import Votes

def test_two_votes_are_a_quorum():
    assert Votes(2).is_quorum
    assert not os.path.exists("overloaded")
"""
PLUGIN = """
from pathlib import Path
from tests.proofs.mutation import child
from tests.proofs.mutation.functions import functions_in
from tests.proofs.mutation.suite import Mutant, Suite

def pytest_runtestloop(session):
    (function,) = functions_in("votes.py")
    suite = Suite(session.items)
    assert not suite.measure([function])

    def verdict(old, new, budget_s=1):
        mutant = Mutant(function.code.replace(old, new))
        suite.check(function, mutant, budget_s)
        return suite.verdict(function, mutant)

    Path("overloaded").touch()
    assert verdict(">=", "==") == "survived"
    Path("overloaded").unlink()
    assert verdict(">=", "==") == "survived"
    assert verdict(">=", ">") == "caught"
    assert verdict(">=", ">", budget_s=0) == "over budget"
    assert verdict("None", "True") == "not reached"
    assert verdict("return self >= 2", "while True: pass") == "caught"
    child.STALL_S = 0.1
    assert verdict("return self >= 2", "import time; time.sleep(600)") == "stalled"
    return True
"""


@pytest.mark.slow
def test_neither_load_nor_a_timeout_counts_as_a_caught_bug(tmp_path):
    for name, text in {"votes.py": SOURCE, "test_votes.py": TESTS, "conftest.py": PLUGIN}.items():
        (tmp_path / name).write_text(text)
    env = os.environ | {"PYTHONPATH": str(ROOT)}
    subprocess.run([sys.executable, "-m", "pytest", "--capture=sys"], cwd=tmp_path, env=env, check=True)
