"""Processes whose own `polity agent` is frozen.

`tests/proofs/simulation/runs/hung_agents.py` checks the times.
"""

import subprocess
import sys

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import OK, ask, bootstrapped
from tests.real.cluster.runs import end, pid_in, running

pytestmark = pytest.mark.slow

HOLD = """
from polity_cli.api import Polity
from polity_cli.errors import NoQuorum

try:
    Polity().hold("job", wait=4).acquire()
except NoQuorum as error:
    print(error.hint)
"""


def _standbys(node):
    return [service["standbys"] for service in ask(node, "status").data["work"]["services"]]


def test_a_standby_notices_that_its_agent_hangs_and_takes_over(cluster, tmp_path):
    n1, n2, _ = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2").nodes
    service = "web", "--service", "--lease", "6"
    with running(n1, *service, "--", "sh", "-c", f"echo $$ >{tmp_path}/pid; exec sleep 600") as holder:
        pid_in(tmp_path / "pid")
        with running(n2, *service, "--", "echo", "ran") as standby:
            wait_for(lambda: _standbys(n1) == [[n2.name]], 30, "the standby")
            n2.pause_voter()
            holder.terminate()
            code, out, err = end(standby, 40)  # the ledger shows the lease for longer
    assert (code, out) == (OK, "ran\n"), err


def test_a_hold_that_runs_out_of_time_names_its_hung_agent(cluster):
    n1, n2, _ = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2").nodes
    n1.pause_voter()
    n2.pause_voter()
    done = subprocess.run(
        [sys.executable, "-c", HOLD], env=n2.env, capture_output=True, text=True, check=True
    )
    assert f"`polity agent` on {n2.name} is slow or hung" in done.stdout
