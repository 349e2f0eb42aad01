"""A long-lived client survives agent restarts, is notified immediately, and sleeps while idle."""

import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from polity_cli import Polity
from polity_cli.core.transport import news
from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.voter.ledger import Ledger
from polity_cli.devcluster import wait_for
from polity_cli.system.processes import is_running
from tests.real.cluster.commands import bootstrapped, ledger_of
from tests.real.cluster.runs import pid_in, running
from tests.real.cluster.waiters import waiting

LIMIT_S = 30
RARE_CHECKS = ("--check", "300", "--grace", "900")


@pytest.fixture
def nodes(shared_cluster):
    return bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2").nodes


@pytest.fixture
def lone_node(cluster):
    return bootstrapped(cluster(1, voters="agent"), "--min-votes", "1")["n1"]


@pytest.fixture
def role(request):
    return request.node.name[-60:]


def connect(node):
    return Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False)


@contextmanager
def block(node, role):
    """A program that prints a line once it holds the role, and then does nothing."""
    code = (
        "from polity_cli import Polity\n"
        f"with Polity.connect(vote=False).hold({role!r}, check_s=300, grace_s=900) as held:\n"
        "    print(flush=True)\n"
        "    held.wait()"
    )
    with subprocess.Popen([sys.executable, "-c", code], env=node.env, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def wake_ups(process):
    """How often the threads of a process have fallen asleep."""
    lines = (
        line
        for status in Path(f"/proc/{process.pid}/task").glob("*/status")
        for line in status.read_text().splitlines()
    )
    return sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))


@pytest.mark.slow
def test_a_short_hold_releases_its_role_even_if_serf_has_just_died(lone_node):
    with connect(lone_node) as polity:
        with polity.hold("job"):
            lone_node.kill_serf()
        lone_node.kill_voter()  # or the agent would give the role back later
        with closing(Ledger.open_existing(str(ledger_of(lone_node)), "n1")) as ledger:
            tenure = ledger.register("job").tenure
    assert (tenure.term, tenure.holder, tenure.released) == (2, None, True)


@pytest.mark.parametrize("after_s", [0, 1])
@pytest.mark.slow
def test_a_recall_stops_a_command_long_before_its_next_check(nodes, role, tmp_path, after_s):
    command = ("sh", "-c", f"echo $$ >{tmp_path}/pid; exec sleep 100")
    with connect(nodes[1]) as other, running(nodes[0], role, *RARE_CHECKS, "--", *command):
        pid = pid_in(tmp_path / "pid")
        time.sleep(after_s)
        other.run_recall_election(role).result()
        wait_for(lambda: not is_running(pid), LIMIT_S, "the command to end")


@pytest.mark.slow
def test_idle_waiters_and_an_idle_hold_sleep(nodes, role):
    with ExitStack() as stack:
        holder = stack.enter_context(block(nodes[0], role))
        assert holder.stdout.readline()
        run = stack.enter_context(running(nodes[1], role, "--wait", "--", "true"))
        waiter = stack.enter_context(block(nodes[2], role))
        wait_for(lambda: len(waiting(nodes[0], role)) == 2, LIMIT_S, "both to stand by")
        restless = {"holder": holder, "run": run, "waiter": waiter}
        counts = {}

        def have_slept():
            """A renewal may fall into one period, but polling falls into all."""
            before = {name: wake_ups(process) for name, process in restless.items()}
            time.sleep(3)
            for name, count in before.items():
                counts[name] = wake_ups(restless[name]) - count
                if counts[name] <= 3:
                    assert restless.pop(name).poll() is None
            return not restless

        wait_for(have_slept, LIMIT_S, "3 s with few wake-ups", seen=lambda: str(counts))


@pytest.mark.slow
def test_the_holds_of_a_process_share_one_connection_for_notifications(nodes, role, monkeypatch):
    links, ask = [], AgentLink.ask

    def noting(link, data, to):
        if data.startswith(news.SUBSCRIBE):
            links.append(link)
        return ask(link, data, to)

    monkeypatch.setattr(AgentLink, "ask", noting)
    with connect(nodes[0]) as polity, connect(nodes[1]) as other, ExitStack() as stack:
        holds = [polity.hold(f"{role}{n}", check_s=300, grace_s=900).acquire() for n in range(30)]
        for hold in holds:
            stack.callback(hold.release)
        wait_for(lambda: len(links) >= len(holds), LIMIT_S, "the subscriptions")
        for hold in holds[:10]:
            hold.release()
        other.run_recall_election(holds[20].role).result()
        assert holds[20].lost.wait(LIMIT_S)
        assert [hold for hold in holds if hold.lost.is_set()] == [holds[20]]
        assert len(set(links)) == 1


@pytest.mark.slow
@pytest.mark.parametrize("kill", ["kill_serf", "kill_voter"])
def test_a_program_keeps_working_after_an_agent_restart(lone_node, kill):
    with connect(lone_node) as polity:
        held = polity.hold("job", check_s=300, grace_s=900).acquire()
        getattr(lone_node, kill)()
        lone_node.start()
        assert polity.run_election("after", timeout_s=LIMIT_S).result().holder == "n1"
        assert [member.name for member in polity.serf.members()] == ["n1"]
        assert held.valid
        polity.run_recall_election("job").result()
        assert held.lost.wait(LIMIT_S)
        held.release()
