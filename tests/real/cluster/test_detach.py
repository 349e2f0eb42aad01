"""`polity agent --detach` with real Serf agents. `hosts/test_detached_agents.py` adds cron, ssh and units."""

import fcntl
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from polity_cli.agent import stop
from polity_cli.agent.log_file import MAX_BYTES
from polity_cli.core.config.settings import load
from polity_cli.core.transport import agent_socket, presence
from polity_cli.core.transport.port import LEAVING
from polity_cli.core.transport.spares import NO_CLUSTER
from polity_cli.devcluster import wait_for
from polity_cli.errors import Unfit
from polity_cli.serf.tags import tags_of
from polity_cli.system import processes
from tests.real.cluster.commands import UNFIT, ask, ok
from tests.support import disks, releases
from tests.support.shapes import mismatches

pytestmark = pytest.mark.slow
DETACH = "agent", "--vote", "--detach"
STOP = "agent", "--stop"
POLITY = sys.executable, "-m", "polity_cli"


@pytest.fixture
def node(cluster, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path_factory.mktemp("home")))  # for the agent's records
    (node,) = cluster(1, voters="none", rpc_auth="secret").nodes
    yield node
    kill_agents(node)


def processes_of(node):
    return set(processes.of_environment(f"POLITY_STATE_DIR={node.state_dir}")) - {node.serf_pid}


def agents(node):
    """Leave out the programs that an agent runs, such as `openssl`, which inherit its environment."""
    pids = processes_of(node)
    children = {child for pid in pids for child in processes.children(pid)}
    return set(filter(processes.is_running, pids - children))  # a child may have exited in between


def kill_agents(node):
    pids = processes_of(node)
    processes.signal_all(pids, signal.SIGKILL)
    wait_for(lambda: not any(map(processes.is_running, pids)), 30, "the agents to exit")


def detach(node, *options):
    """Run the command, which must be silent, and return the ID of the node's only agent."""
    done = node.polity(*DETACH, *options)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    (pid,) = agents(node)
    return pid


def on_terminal(node, *args):
    command = ["script", "-qec", shlex.join([*POLITY, *args]), "/dev/null"]
    return subprocess.check_output(command, env=node.env, stdin=subprocess.DEVNULL, text=True)


@contextmanager
def latest_release(node, folder):
    settings = node.settings
    releases.use(node, releases.exported(releases.LATEST, folder))
    yield
    node.settings = settings


def log_of(node):
    return Path(presence.log_path(load(environ=node.env)))


def tags(node):
    with node.serf() as serf:
        return tags_of(serf, node.name)


def wait_until_voting(node):
    wait_for(lambda: tags(node).get("polity") == "voter", 90, "the voter tag")


def doctor(node):
    return re.search(r"(?m)^\w+ +agent\b.*", node.polity("doctor").stdout)[0]


@pytest.mark.parametrize("serf", ["up", "down", "frozen"])
def test_ten_simultaneous_commands_leave_one_agent(node, serf):
    {"up": node.start, "down": node.kill_serf, "frozen": node.pause_serf}[serf]()
    with ExitStack() as stack:
        commands = [stack.enter_context(node.popen(*DETACH)) for _ in range(10)]
        assert {(*command.communicate(timeout=90), command.wait()) for command in commands} == {("", "", 0)}
    (pid,) = agents(node)
    assert log_of(node).read_text().count("started in the background") == 1
    node.resume()
    assert re.search(rf"process {pid} .* logs to {re.escape(str(log_of(node)))}", doctor(node))
    node.start()
    wait_until_voting(node)
    assert detach(node) == pid


def test_a_running_agent_is_left_alone_without_loading_the_daemon(node):
    pid = detach(node)
    command = [sys.executable, "-X", "importtime", *POLITY[1:], *DETACH, "--zone", "other"]
    imports = subprocess.run(command, env=node.env, capture_output=True, text=True, check=True).stderr
    assert "polity_cli.core.transport.presence" in imports
    assert not re.findall(r"polity_cli\.(?:core\.client\.session|core\.voter|agent\.daemon)|sqlite3", imports)
    assert agents(node) == {pid}

    host, port = node.rpc_addr.split(":")
    assert detach(node, "--rpc-addr", f"[::ffff:{host}]:{port}") == pid
    assert f"process {pid}" in node.polity(*STOP, "--rpc-addr", f"[::ffff:{host}]:{port}").stdout
    assert not agents(node)


def test_a_frozen_agent_counts_even_after_hours_of_cron_runs(node, monkeypatch):
    pid = detach(node)
    os.kill(pid, signal.SIGSTOP)
    assert detach(node) == pid
    monkeypatch.setattr(agent_socket, "REPLY_S", 0.001)
    while presence.ask_presence(load(environ=node.env)).pid:
        pass
    node.kill_serf()
    assert detach(node) == pid
    assert re.match(r"warn.*does not respond", doctor(node))
    find, kill = re.search(r"`(ss .*?)`.*`(kill .*?)`", on_terminal(node, *DETACH)).groups()
    assert f"pid={pid}," in subprocess.getoutput(find)
    subprocess.run(kill.replace("PID", str(pid)), shell=True, check=True)
    wait_for(lambda: pid not in agents(node), 30, "the frozen agent to exit")


def test_a_stopping_or_killed_agent_is_replaced(node):
    first = detach(node)
    wait_until_voting(node)
    node.pause_serf()  # which makes the agent slow to stop
    os.kill(first, signal.SIGTERM)
    assert detach(node) != first
    node.resume()
    kill_agents(node)
    assert "is not running" in doctor(node)
    detach(node)


def test_an_agent_at_another_address_does_not_count_after_the_file_is_corrected(node, tmp_path):
    config = tmp_path / "polity.toml"
    env = node.env | {"SERF_RPC_ADDR": "", "POLITY_CONFIG": str(config)}
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        wrong = f"127.0.0.1:{closed.getsockname()[1]}"
        for address in wrong, node.rpc_addr:
            config.write_text(f'rpc_addr = "{address}"')
            subprocess.run([*POLITY, *DETACH], env=env, check=True)
        assert len(agents(node)) == 2
        report = on_terminal(node, *DETACH, "--rpc-addr", wrong)
        node.polity(*shlex.split(re.search(r"address is wrong, run `polity (.*?)`", report)[1]))
    assert agents(node) == {presence.ask_presence(load(environ=node.env)).pid}


def test_a_terminal_shows_the_start_and_how_to_correct_an_option(node):
    report = on_terminal(node, "agent", "--detach")
    (pid,) = agents(node)
    assert re.match(rf"started .* process {pid} .* {re.escape(str(log_of(node)))}\nSerf answers", report)
    assert "cron does not inherit SERF_RPC_ADDR" in report
    assert "secret" not in report
    report = on_terminal(node, *DETACH)
    assert f"already running as process {pid}" in report
    assert node.polity(*shlex.split(re.search(r"need a restart.*`polity (.*?)`", report)[1])).returncode == 0
    assert not agents(node)
    assert node.polity(*STOP).returncode == 0
    detach(node)
    wait_until_voting(node)


def test_another_state_directory_is_reported_to_cron_too(node, tmp_path):
    pid = detach(node)
    (tmp_path / "link").symlink_to(node.state_dir)
    assert detach(node, "--state-dir", str(tmp_path / "link")) == pid
    other = "--state-dir", str(tmp_path)
    wait_until_voting(node)
    assert f"when it starts: see {log_of(node)}" in node.polity("doctor", "--json", *other).stdout
    for command in DETACH, STOP:
        done = node.polity(*command, *other)
        assert (done.returncode, f'`state_dir = "{node.state_dir}"`' in done.stderr) == (0, True)
    assert "journalctl" not in node.polity("doctor").stdout


def test_an_agent_of_the_latest_release_can_be_stopped_without_serf_and_its_leave_lasts(node, tmp_path):
    with latest_release(node, tmp_path):
        pid = detach(node)
    wait_until_voting(node)
    assert detach(node) == pid
    ok(ask(node, "leave"))
    wait_for(lambda: list(node.state_dir.glob("*.leave")), 60, "the agent to notice")
    node.kill_serf()
    assert (node.polity(*STOP).returncode, agents(node)) == (0, set())
    node.start()
    detach(node)
    assert wait_for(lambda: tags(node).get("polity-auto"), 60, "the tags") == LEAVING


def test_stop_refuses_an_agent_in_the_foreground_even_if_it_is_frozen(node, monkeypatch):
    with node.popen("agent", "--vote") as agent:
        wait_until_voting(node)
        done = node.polity(*STOP)
        assert (done.returncode, f"`kill {agent.pid}`" in done.stderr) == (UNFIT, True)
        agent.send_signal(signal.SIGSTOP)
        os.waitpid(agent.pid, os.WUNTRACED)
        monkeypatch.setattr(stop, "_REPLY_WAIT_S", 1.5)
        with pytest.raises(Unfit, match="does not respond"):
            stop.stop_agent(load(environ=node.env))
        agent.send_signal(signal.SIGCONT)
        assert detach(node) == agent.pid


def test_each_namespace_gets_an_agent(node):
    node.kill_serf()
    detach(node)
    assert node.polity(*DETACH, "--namespace", "other").returncode == 0
    assert len(agents(node)) == 2


def test_immediate_errors_have_their_exit_status(node, tmp_path):
    (tmp_path / "token").write_text("wrong")
    with node.serf() as serf:
        serf.tags({"taken": "x"})
    for options, code, text in [
        ("--expect 2", 2, "at least 3"),
        ("--stop", 2, "cannot be combined"),
        ("--reload", 2, "cannot be combined"),
        ("--rpc-addr a:b", 2, "not an RPC address"),
        (f"--rpc-auth-file {tmp_path}/token", 7, "token"),
        ("--state-dir /dev/null/state", UNFIT, "cannot be written"),
        ("--namespace taken", UNFIT, "already has the tag"),
    ]:
        done = node.polity(*DETACH, *options.split())
        assert (done.returncode, text in done.stderr) == (code, True), done.stderr
        assert not agents(node)
    assert "ERROR polity agent: exiting" in log_of(node).read_text()


def test_the_agent_keeps_nothing_of_its_caller(node, tmp_path):
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        command = ["sh", "-c", 'trap "" TERM; "$@" <&- >&- 2>&-', "sh", *POLITY, *DETACH]
        subprocess.run(command, env=node.env, pass_fds=[lock.fileno()], check=True)
    with (tmp_path / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    pid = detach(node)
    assert os.getsid(pid) == pid
    os.kill(pid, signal.SIGTERM)
    wait_for(lambda: not agents(node), 60, "the agent to stop")
    assert "polity agent: stopped" in log_of(node).read_text()


def test_the_log_is_rotated_and_returns_when_deleted(node):
    pid = detach(node)
    log = log_of(node)
    with open(f"/proc/{pid}/fd/2", "a") as output:
        output.write("x" * MAX_BYTES)
    wait_for(lambda: Path(f"{log}.1").exists() and log.exists(), 30, "the rotation")
    assert log.stat().st_size < MAX_BYTES
    log.unlink()
    wait_for(lambda: os.readlink(f"/proc/{pid}/fd/2") == str(log), 30, "a new log")
    os.kill(pid, signal.SIGHUP)
    wait_for(lambda: "was reloaded" in log.read_text(), 30, "a line in the new log")


def test_one_agent_waits_for_a_full_disk(node):
    with disks.small_disk(node), ExitStack() as stack:
        stack.callback(kill_agents, node)
        disks.fill(node.state_dir)
        pid = detach(node)
        assert detach(node) == pid
        disks.make_room(node.state_dir)
        wait_for(lambda: "voting as" in log_of(node).read_text(), 90, "the agent to vote")
        assert agents(node) == {pid}


def test_the_agent_follows_a_new_node_name(node):
    detach(node)
    node.kill_serf()
    config = node.folder / "serf.json"
    config.write_text(json.dumps(json.loads(config.read_text()) | {"node_name": "renamed"}))
    node.start()
    wait_for(lambda: "voting as renamed" in log_of(node).read_text(), 90, "the new name")
    detach(node)


def test_a_leave_outlasts_the_agent_and_serf_until_it_is_cancelled(node):
    def start_and_read_tags():
        endpoint = tags(node).get("polity-direct")
        detach(node)
        wait_for(lambda: tags(node).get("polity-direct") != endpoint, 60, "the new agent's tags")
        return tags(node).get("polity"), tags(node)["polity-auto"]

    staying = start_and_read_tags()
    assert not ask(node, "leave", "--cancel").data["was_leaving"]
    ok(ask(node, "leave"))
    left = None, tags(node)["polity-auto"]
    kill_agents(node)
    assert start_and_read_tags() == left
    assert "`polity leave --cancel`" in log_of(node).read_text()
    kill_agents(node)
    node.restart()
    assert ask(node, "leave", "--cancel").code == UNFIT
    assert start_and_read_tags() == left

    assert ask(node, "leave", "--cancel").data["was_leaving"]
    wait_for(lambda: not list(node.state_dir.glob("*.leave")), 60, "the agent to notice")
    kill_agents(node)
    assert start_and_read_tags() == staying


def test_a_cancel_lets_the_only_voter_win_again_after_an_unfinished_leave(node):
    detach(node)
    wait_until_voting(node)
    ok(ask(node, "found", "--expect", "1", "--wait", "--timeout", "50"))
    # Serf has no compare-and-set for tags, so the agent's new label could overwrite a simultaneous leave.
    wait_for(lambda: tags(node)["polity-auto"] != NO_CLUSTER, 60, "the cluster's label")
    with node.popen("leave"):
        wait_for(lambda: tags(node)["polity-auto"] == LEAVING, 60, "the leave to begin")
    kill_agents(node)
    detach(node)
    assert "`polity leave --cancel`" in ask(node, "elect", "report", "--wait").data["hint"]
    assert mismatches(ask(node, "leave", "--cancel").data) == []
    ok(ask(node, "elect", "report", "--wait"))


_SLOW_TO_STOP = """
from polity_cli.core.config.settings import load
from polity_cli.core.transport.presence import bind_presence, serve_presence

def is_stopping():
    print("asked", flush=True)
    return True

serve_presence(bind_presence(load()), None, is_stopping)
print("listening", flush=True)
input()
"""


def test_the_command_waits_for_an_agent_that_is_slow_to_stop(node):
    command = [sys.executable, "-c", _SLOW_TO_STOP]
    with subprocess.Popen(command, env=node.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as old:
        old.stdout.readline()
        with node.popen(*DETACH) as detaching:
            assert [old.stdout.readline() for _ in range(2)] == [b"asked\n"] * 2
            with pytest.raises(subprocess.TimeoutExpired):
                detaching.wait(1)
            old.kill()
            assert detaching.wait(60) == 0
    assert len(agents(node)) == 1


def test_a_reload_reports_a_missing_agent_and_a_rejected_file(node, tmp_path):
    done = node.polity("agent", "--reload")
    assert (done.returncode, "found no agent" in done.stderr) == (UNFIT, True)
    config = tmp_path / "polity.toml"
    config.touch()
    pid = detach(node, "--config", str(config))
    config.write_text("colour = 1")
    done = node.polity("agent", "--reload")
    assert (done.returncode, agents(node)) == (UNFIT, {pid})
    assert "unknown setting 'colour'" in done.stderr
    assert str(log_of(node)) in done.stderr


@pytest.mark.release
def test_an_agent_of_the_latest_release_is_not_reloaded(node, tmp_path):
    with latest_release(node, tmp_path):
        detach(node)
    ok(ask(node, "found", "--expect", "1", "--wait"))
    done = node.polity("agent", "--reload")
    assert (done.returncode, "a reload is not enough" in done.stderr) == (UNFIT, True)
    assert "was reloaded" not in log_of(node).read_text()
