"""Serf's memory and log stay bounded beside `polity agent`, however much Serf logs."""

import os
import signal
import time
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.serf.member_log import MemberLog
from tests.real.cluster.agent_tokens import NEW_KEY, OLD_KEY, logged, token

pytestmark = pytest.mark.slow

ENCRYPTED = {"encrypt_key": OLD_KEY}
MOST_MB = 100
LONG_NAME = "x" * 8000
"""With such event names, a few thousand log lines fill the buffers of a socket."""


def check_bounded(node, most_warnings=0):
    pages = int(Path(f"/proc/{node.serf_pid}/statm").read_text().split()[1])
    assert pages * os.sysconf("SC_PAGE_SIZE") < MOST_MB << 20
    warnings = node.serf_log.read_text().count("Dropping logs")
    assert warnings <= most_warnings


def flood(node):
    with node.serf(timeout_s=60) as serf:
        for number in range(2000):
            serf.event(LONG_NAME)
            if number % 50 == 0:
                check_bounded(node)
    time.sleep(1)
    check_bounded(node)
    assert node.serf_log.stat().st_size < 10_000


def start(cluster, voters, config):
    (node,) = cluster(
        1, voters=voters, log_level="warn", serf_config={"user_event_size_limit": 9000, **config}
    ).nodes
    return node


@pytest.mark.parametrize("config", [{}, ENCRYPTED], ids=["unencrypted", "encrypted"])
def test_a_suspended_agent_does_not_affect_serf(cluster, config):
    node = start(cluster, "agent", config)
    logged(node, "voting as")
    time.sleep(1)  # all threads connect
    os.kill(node.voter_pid, signal.SIGSTOP)
    flood(node)


def test_a_process_that_stalls_while_it_reads_the_log_does_not_affect_serf(cluster, monkeypatch):
    node = start(cluster, "none", {})
    stalls = []
    monkeypatch.setattr("polity_cli.serf.streams.Stream.next", lambda *_: stalls.append(flood(node)))
    with node.serf() as serf:
        serf.recent_log()
    assert stalls


def test_bursts_of_events_neither_affect_serf_nor_hide_a_key_removal(cluster, tmp_path):
    done = tmp_path / "done"
    handler = f"user:deploy=until rm {done}; do sleep 0.02; done"
    node = start(cluster, "agent", ENCRYPTED | {"event_handlers": [handler]})
    first = token(node)
    cpu = {min(os.sched_getaffinity(0))}
    for thread in Path(f"/proc/{node.serf_pid}/task").iterdir():
        os.sched_setaffinity(int(thread.name), cpu)
    with node.serf(timeout_s=60) as serf:
        serf.install_key(NEW_KEY)
        serf.use_key(NEW_KEY)
        serf.remove_key(OLD_KEY)
        for _ in range(10):
            for name in ["deploy"] + ["update"] * 900:
                serf.event(name)
            done.touch()
            wait_for(lambda: not done.exists(), 30, "the handler to exit")
            check_bounded(node, most_warnings=1000)  # a burst may coincide with a read of the log
    wait_for(lambda: token(node) != first, 60, "a new token")


def test_an_event_name_is_not_mistaken_for_a_join(cluster):
    node = start(cluster, "none", {})
    with node.serf() as serf:
        serf.event("\n2027/01/01 12:00:00 [INFO] serf: EventMemberJoin: ghost 127.0.0.1")
        wait_for(lambda: "ghost" in "".join(serf.recent_log()), 30, "Serf to log the event")
        changes = wait_for(lambda: MemberLog(serf).history(), 30, "the node's own join")
    assert [change.node for change in changes] == [node.name]
