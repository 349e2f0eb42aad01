"""The type checker enforces the order of a run's steps."""

import re
import subprocess
import sys

import pytest

from tests.support.releases import ROOT

PROGRAM = """
from polity_cli.library.validity import Validity
from polity_cli.roles.run.acquiring.attempt import Attempt
from polity_cli.roles.run.acquiring.earlier_work import wait_for_earlier_work
from polity_cli.roles.run.acquiring.first_lease import confirm
from polity_cli.roles.run.acquiring.permission import check_permitted
from polity_cli.roles.run.acquiring.winning import win
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.holding.runner import SupervisedCommand
from polity_cli.roles.run.stages import ChosenSeat, Won
from polity_cli.roles.run.work import RunWork

def steps(attempt: Attempt, seat: ChosenSeat, won: Won, work: RunWork) -> None:
    win(attempt, seat)  # needs Locked
    wait_for_earlier_work(attempt, won)  # needs Permitted
    permitted = check_permitted(attempt, won)
    confirm(attempt, permitted)  # needs Free
    free = wait_for_earlier_work(attempt, permitted)
    work.run(free.held)  # needs Confirmed
    confirmed = confirm(attempt, free)
    work.run(confirmed)  # needs Confirmed
    if confirmed is not None:
        work.run(confirmed)

def start(run: Run, command: SupervisedCommand, block: Validity) -> None:
    if run.held is not None:
        command.run(run.held)  # needs Confirmed
        block.start(run.held, None)  # needs Confirmed
        run.inherit(run.held)  # needs Confirmed
    command.run(run.acquire())
    block.start(run.acquire(), None)
"""


@pytest.mark.slow
def test_mypy_rejects_a_skipped_step_and_work_under_an_unconfirmed_role(tmp_path):
    (program := tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary", str(program)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    lines = enumerate(PROGRAM.splitlines(), 1)
    expected = [(str(number), line.split()[-1]) for number, line in lines if "# needs" in line]
    assert re.findall(r':(\d+): error: (?:.*; expected "(\w+)")?', done.stdout) == expected, done


def test_only_step_4_and_a_reloaded_supervisor_declare_a_role_confirmed():
    sources = (ROOT / "polity_cli").rglob("*.py")
    found = {path.name for path in sources if re.search(r"\bConfirmed\(", path.read_text())}
    assert found == {"first_lease.py", "inheritance.py"}
