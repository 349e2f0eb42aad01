"""The processes of a local cluster exit with their owner, however it exits."""

import os
import signal
import subprocess
import sys
import threading
import time
import uuid
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from polity_cli.system.processes import is_running
from tests.devcluster.processes import SLEEPER, marked, serf_query

pytestmark = pytest.mark.serf


def test_a_node_started_by_a_thread_outlives_the_thread() -> None:
    with DevCluster(1, voters="none") as cluster:
        thread = threading.Thread(target=cluster["n1"].restart)
        thread.start()
        thread.join()
        assert cluster["n1"].members() == {"n1": "alive"}


HANGING_HOOK = 'echo > "$POLITY_STATE_DIR/asked"; sleep 600'


# A voter that hangs, a hook that hangs and a paused node: all kinds of processes that could be left.
RUN = f"""
import signal, subprocess, sys, time
from polity_cli.devcluster import DevCluster, wait_for
# The process that runs the tests may ignore these, as a shell does for background jobs.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGHUP, signal.SIG_DFL)
with DevCluster(2, handler={HANGING_HOOK!r}) as cluster:
    voting = cluster.add_node(voters="agent")
    n1 = cluster["n1"]
    ask = ["serf", "query", "-node=n1", "-timeout=50ms", "polity"]
    subprocess.run(ask, env=n1.env, stdout=subprocess.DEVNULL)
    wait_for((n1.state_dir / "asked").exists, 10, "the hook to hang")
    cluster["n2"].pause()
    print(cluster.folder, flush=True)
    if sys.argv[1] == "raise":
        raise ValueError("on purpose")
    # Python may not yet have run the handler of a signal that came during `print`, and `pause` would miss it.
    while sys.argv[1] != "return":
        time.sleep(0.05)
"""


@pytest.mark.parametrize("way", ["return", "raise", "SIGINT", "SIGTERM", "SIGHUP", "SIGKILL"])
@pytest.mark.slow
def test_nothing_is_left_however_the_owner_exits(way: str) -> None:
    mark = f"MARK={uuid.uuid4()}"
    program = RUN.replace("DevCluster(2,", f"DevCluster(2, agent_command={SLEEPER!r},")
    env = dict(os.environ) | dict([mark.split("=")])
    owner = subprocess.Popen(
        [sys.executable, "-c", program, way],
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        assert owner.stdout is not None
        folder = Path(owner.stdout.readline().strip())
        assert folder.is_absolute(), "the owner should have printed its folder"
        if way.startswith("SIG"):
            # The owner, the reaper, three agents, voter, and a hook: its shell and its sleep.
            wait_for(lambda: len(marked(mark)) == 8, 5, "all to run", seen=lambda: str(marked(mark)))
            assert folder.is_dir()
            # A terminal also signals the whole group.
            os.killpg(owner.pid, signal.Signals[way])
        owner.communicate(timeout=20)
        assert {"return": 0, "raise": 1}.get(way, -getattr(signal, way, 0)) == owner.returncode
        wait_for(lambda: not marked(mark), 5, "everything to end", seen=lambda: "; ".join(marked(mark)))
        wait_for(lambda: not folder.exists(), 5, "the folder to go")
    finally:
        owner.kill()
        owner.communicate()


@pytest.mark.slow
def test_nothing_is_left_when_the_owner_is_killed_while_it_starts(tmp_path: Path) -> None:
    # Python tries TMPDIR once, with a file that a kill would leave behind.
    program = (
        "import tempfile; tempfile.gettempdir()\n"
        "from polity_cli.devcluster import DevCluster\n"
        "print('now', flush=True)\n"
        "DevCluster(5, voters='none').start()"
    )
    seen: set[int] = set()
    # On a busy machine the short delays may all end before the first process starts.
    for delay_ms in (*range(0, 60, 4), *range(60, 600, 30)):
        if delay_ms >= 60 and len(seen) > 2:
            break
        mark = f"MARK={uuid.uuid4()}"
        env = dict(os.environ) | dict([mark.split("=")]) | {"TMPDIR": str(tmp_path)}
        owner = subprocess.Popen(
            [sys.executable, "-c", program],
            env=env,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        assert owner.stdout is not None
        assert owner.stdout.readline() == "now\n"
        # The kill must come at different points of the start, so this is a fixed delay.
        time.sleep(delay_ms / 1000)
        seen.add(len(marked(mark)))
        owner.kill()
        owner.communicate()
        wait_for(lambda mark=mark: not marked(mark), 5, f"everything to end, killed after {delay_ms} ms")
    wait_for(
        lambda: not list(tmp_path.iterdir()), 5, "the folders to go", seen=lambda: str(os.listdir(tmp_path))
    )
    assert len(seen) > 2, "the owner should have been killed at different points of its start"


def test_event_handlers_exit_with_their_agent() -> None:
    handler = (
        'echo $$ > "$POLITY_STATE_DIR/pid"; mv "$POLITY_STATE_DIR/pid" "$POLITY_STATE_DIR/hook"; sleep 600'
    )
    with DevCluster(1, handler=handler) as cluster:
        node = cluster["n1"]
        serf_query(node, "polity")
        wait_for((node.state_dir / "hook").exists, 10, "the handler to run")
        hook = int((node.state_dir / "hook").read_text())
        assert is_running(hook)
        node.kill_serf()
        wait_for(lambda: not is_running(hook), 5, "the handler to end")
