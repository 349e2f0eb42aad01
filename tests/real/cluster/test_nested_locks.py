"""A lock that is requested by a descendant of its holder."""

import shlex
import subprocess
import sys

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.holds import nodes as nodes
from tests.real.cluster.holds import polities as polities
from tests.real.cluster.holds import role as role
from tests.support.terminals import tty as tty

pytestmark = pytest.mark.slow

PREAMBLE = "import sys; from polity_cli.roles.run.waiting import ancestor_lock; ancestor_lock.GRACE_S = 0.5; "
MAIN = "from polity_cli.cli.main import main; main()"
ACQUIRE = "from polity_cli import Polity; Polity().hold(sys.argv[1]).acquire().release()"
RUN = shlex.join([sys.executable, "-c", PREAMBLE + MAIN, "run"]) + ' "$0"'
HOLD = shlex.join([sys.executable, "-c", PREAMBLE + ACQUIRE]) + ' "$0"'
FORK = "import os; os.fork() and sys.exit(bool(os.wait()[1])); "
WORKER = shlex.join([sys.executable, "-c", PREAMBLE + FORK + ACQUIRE]) + ' "$0"'
UNTIL_QUEUED = """until polity who "$0" --json | grep -q '"waiting": .[^]]'; do sleep 0.2; done"""
REASON = "an ancestor of this process"

NESTED = {
    "run": (f"{RUN} --wait -- true", 3),
    "hold": (HOLD, 1),
    "below another lock": (f"polity run between -- {RUN} --wait -- true", 3),
}
SUCCESSORS = {
    "setsid": f"setsid {RUN} --wait",
    "orphan": f"""sh -c '"$@" &' - {RUN} --wait""",
    "time limit": f"{RUN} --wait-for 100",
    "within the grace period": 'polity run "$0" --wait',
}


def under_lock(nodes, role, script, *options, tty=()):
    line = [*tty, sys.executable, "-m", "polity_cli", "run", role, *options, "--", "sh", "-c", script, role]
    return subprocess.run(
        line, env=nodes["n1"].env, capture_output=True, text=True, timeout=100, start_new_session=True
    )


@pytest.mark.parametrize("kind", NESTED)
def test_a_nested_lock_fails_with_the_reason(nodes, polities, role, kind, tty):
    script, code = NESTED[kind]
    done = under_lock(nodes, role, script, tty=tty)
    assert (done.returncode, REASON in done.stderr) == (code, True), done.stderr
    assert polities[1].query_role(role) is None


def test_a_free_seat_is_taken_until_there_is_none(nodes, polities, role):
    script = f"{RUN} --max 2 --wait -- true"
    assert under_lock(nodes, role, script, "--max", "2").returncode == 0
    with polities[1].hold(role, max=2):
        assert REASON in under_lock(nodes, role, script, "--max", "2").stderr


@pytest.mark.parametrize("kind", SUCCESSORS)
def test_a_successor_may_wait(nodes, role, tmp_path, kind, tty):
    log, ran = tmp_path / "log", tmp_path / "ran"
    script = f"{SUCCESSORS[kind]} -- touch {ran} >{log} 2>&1 & {UNTIL_QUEUED}; sleep 2"
    assert under_lock(nodes, role, script, "--leave-running", tty=tty).returncode == 0
    wait_for(ran.exists, 60, "the successor", seen=log.read_text)


def test_below_a_python_hold_a_command_fails_but_a_worker_waits(nodes, polities, role):
    def start(script):
        return subprocess.Popen(["sh", "-c", script, role], env=nodes["n1"].env, stderr=subprocess.PIPE)

    with polities[0].hold(role):
        for script in (f"{RUN} --wait -- true", HOLD):
            assert REASON in start(script).communicate(timeout=100)[1].decode()
        worker = start(WORKER)
        start(f"{UNTIL_QUEUED}; sleep 2").communicate(timeout=100)
    errors = worker.communicate(timeout=100)[1]
    assert worker.returncode == 0, errors


def test_the_waiters_of_one_process_share_one_grace_period(nodes, role):
    again = f"\ntry: {ACQUIRE}\nexcept Exception: ancestor_lock.GRACE_S = 600; {ACQUIRE}"
    done = under_lock(nodes, role, shlex.join([sys.executable, "-c", PREAMBLE + again, role]))
    assert done.stderr.count(REASON) == 2, done.stderr
