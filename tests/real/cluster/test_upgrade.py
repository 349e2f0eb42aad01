"""A cluster that is upgraded node by node from the latest release elects at each step."""

import json
import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.waiters import waiting
from tests.support.releases import LATEST, ROOT, exported, install, replace_package

AGENT = 'exec sh "$POLITY_STATE_DIR/../polity" agent'


@pytest.fixture
def earlier(tmp_path_factory):
    """The source of the latest release."""
    return exported(LATEST, tmp_path_factory.mktemp("earlier"))


def write_program(folder, source):
    (folder / "polity").write_text(f'PYTHONPATH={source} exec {sys.executable} -P -m polity_cli "$@"\n')


class Cluster:
    """Three nodes, each with the version that its script `polity` names."""

    def __init__(self, cluster):
        self.nodes = cluster.nodes

    def upgrade(self, node):
        write_program(node.state_dir.parent, ROOT)
        node.kill_voter()
        node.voter_log.write_text("")
        node.start_voter()
        wait_for(lambda: "voting as" in node.voter_log.read_text(), 30, f"{node.name} to vote")

    def ask(self, node, *words):
        """A command by the version of this node: its exit code and its JSON."""
        command = ["sh", node.state_dir.parent / "polity", *words, "--json"]
        done = subprocess.run(command, env=node.env, capture_output=True, text=True, check=False)
        return done.returncode, json.loads(done.stdout)

    def check_elections(self, role):
        """Each node stands, the first one wins, and all agree."""
        answers = [self.ask(node, "elect", role) for node in self.nodes]
        assert [code for code, _ in answers] == [0, 3, 3], answers
        code, answer = self.ask(self.nodes[-1], "transfer", role, "--to", "n2")
        assert code == 0, answer
        for node in self.nodes:
            code, answer = self.ask(node, "who", role)
            assert (code, answer["holder"], answer["term"]) == (0, "n2", 3), answer


@pytest.mark.slow
def test_a_cluster_elects_at_each_step_of_an_upgrade(earlier, tmp_path):
    for name in "n1", "n2", "n3":
        (tmp_path / name).mkdir()
        write_program(tmp_path / name, earlier)
    with DevCluster(3, voters="agent", agent_command=("sh", "-c", AGENT), folder=tmp_path) as started:
        cluster = Cluster(started)
        first, second, _ = cluster.nodes
        assert cluster.ask(first, "found", "--expect", "3", "--min-votes", "2", "--wait")[0] == 0
        assert cluster.ask(first, "elect", "kept", "--reason", "before the upgrade")[0] == 0
        cluster.check_elections("step-0")
        for step, node in enumerate(cluster.nodes, 1):
            cluster.upgrade(node)
            cluster.check_elections(f"step-{step}")
            # The voter list changes too, by either version.
            votes = str(2 + step % 2)
            code, answer = cluster.ask(second, "voters", "rule", "--min-votes", votes)
            assert code == 0, answer
        code, answer = cluster.ask(second, "log", "kept")
        (entry,) = answer["tenures"]
        assert (entry["holder"], entry["reason"]) == ("n1", "before the upgrade")


@pytest.mark.release
def test_a_standby_whose_files_are_replaced_still_starts_its_command(earlier, tmp_path):
    with DevCluster(3, voters="agent") as cluster:
        holder, waiter, _ = cluster.nodes
        assert holder.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        assert holder.polity("elect", "web").returncode == 0
        log = tmp_path / "stderr"
        words = ["run", "web", "--wait", "--check", "0.5", "--", "sh", "-c", "sleep 1; exit 42"]
        env = {**waiter.env, "PYTHONPATH": str(earlier)}
        with log.open("w") as stderr:
            run = subprocess.Popen([sys.executable, "-P", "-m", "polity_cli", *words], env=env, stderr=stderr)
        try:
            wait_for(lambda: "standing by" in log.read_text(), 30, "the run to stand by")
            replace_package(earlier)
            assert holder.polity("resign", "web", "--released").returncode == 0
            assert run.wait(60) == 42, log.read_text()
        finally:
            run.kill()
        assert holder.polity("who", "web").returncode == 4, "the role was given back"


@pytest.mark.release
def test_a_run_keeps_its_role_during_an_upgrade_and_hands_over_to_a_new_run(earlier, tmp_path):
    """The new run stands by beside an agent of the earlier version."""
    work = f"echo $0 >>{tmp_path}/starts; until [ -e {tmp_path}/$0 ]; do sleep 0.05; done; exit 42"
    with DevCluster(3, voters="agent") as cluster, ExitStack() as runs:
        holder, waiter, _ = cluster.nodes

        def run(name, node, source):
            words = [
                "-P",
                "-m",
                "polity_cli",
                "run",
                "web",
                "--wait",
                "--check",
                "0.5",
                "--",
                "sh",
                "-c",
                work,
            ]
            env = {**node.env, "PYTHONPATH": str(source)}
            with (tmp_path / f"{name}.log").open("w") as stderr:
                process = runs.enter_context(
                    subprocess.Popen([sys.executable, *words, name], env=env, stderr=stderr)
                )
            runs.callback(process.kill)
            return process

        for node in (holder, waiter):
            install(node, shutil.copytree(earlier, tmp_path / node.name))
        assert holder.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        old = run("old", holder, earlier)
        wait_for((tmp_path / "starts").exists, 30, "the old run to start its command")
        new = run("new", waiter, ROOT)
        wait_for(lambda: "standing by" in (tmp_path / "new.log").read_text(), 30, "the new run to stand by")
        replace_package(earlier)
        install(holder, ROOT)
        assert (old.poll(), (tmp_path / "starts").read_text()) == (None, "old\n")
        for name, process in ("old", old), ("new", new):
            (tmp_path / name).touch()
            assert process.wait(60) == 42, (tmp_path / f"{name}.log").read_text()
        assert holder.polity("who", "web").returncode == 4, "the role was given back"


WORK = """cd "$0"; exec 9>lock; flock -n 9 || touch overlap
echo "$1" >>starts; until [ -e "$1" ]; do sleep 0.1; done; exit 42"""
BLOCK = """
import subprocess, sys
from polity_cli import Polity

with Polity() as polity, polity.hold("block", lease_s=20) as held:
    code = subprocess.call(sys.argv[1:])
    held.check()
sys.exit(code)
"""
HOLDERS = {"run": ("-m", "polity_cli", "run", "run", "--wait", "--lease", "20", "--"), "block": ("-c", BLOCK)}
"""Python's arguments for each kind of holder. The kind is also the name of its role."""


@pytest.mark.slow
def test_holders_and_standbys_of_the_latest_release_survive_an_upgrade(cluster, tmp_path):
    """Each role goes from the old holder to the old standby, and then to a standby of the current version."""
    files = exported(LATEST, tmp_path)
    n1, n2, n3 = nodes = cluster(
        3, voters="agent", env={"PYTHONPATH": str(files), "PYTHONSAFEPATH": "1"}
    ).nodes
    assert n1.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
    processes = {}
    for role in HOLDERS:
        (tmp_path / role).mkdir()
        (tmp_path / role / "starts").touch()

    def starts():
        return {" ".join((tmp_path / role / "starts").read_text().split()) for role in HOLDERS}

    with ExitStack() as stack:

        def start_on(node):
            for role, words in HOLDERS.items():
                command = [sys.executable, *words, "sh", "-c", WORK, tmp_path / role, node.name]
                process = processes[role, node.name] = subprocess.Popen(command, env=node.env)
                stack.enter_context(process)
                stack.callback(process.kill)
                stack.callback((tmp_path / role / node.name).touch)

        def stand_by(node):
            start_on(node)
            wait_for(lambda: all(node.name in waiting(n3, role) for role in HOLDERS), 60, "the standbys")

        start_on(n1)
        wait_for(lambda: starts() == {"n1"}, 60, "the holders to start")
        stand_by(n2)
        replace_package(files)
        for node in nodes:
            install(node, files)
        stand_by(n3)
        # This run waits for longer than a lease, so the old holders must renew with the new agents.
        assert n3.polity("run", "run", "--wait-for", "21", "--lease", "20", "--", "true").returncode == 3
        assert [process.poll() for process in processes.values()] == [None] * 6
        assert starts() == {"n1"}
        for (role, name), process in processes.items():
            (tmp_path / role / name).touch()
            assert process.wait(60) == 42, (role, name)
    assert starts() == {"n1 n2 n3"}
    assert not list(tmp_path.glob("*/overlap"))
    assert [n1.polity("who", role).returncode for role in HOLDERS] == [4, 4], "the roles were given back"


PROGRAM = """
from polity_cli import Polity

with Polity() as polity:
    input("started\\n")
    print(polity.run_election("leader").result().term)
# A program loads this only when it has to ask other nodes without its own agent.
import polity_cli.core.transport.exchange.visit
"""


@pytest.mark.slow
def test_a_program_of_the_latest_release_can_load_its_remaining_modules_after_an_upgrade(cluster, tmp_path):
    files = exported(LATEST, tmp_path)
    env = cluster(3, voters="agent")["n1"].env | {"PYTHONPATH": str(files)}
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-P", "-c", PROGRAM], env=env, text=True, **pipes) as program:
        assert program.stdout.readline() == "started\n"
        replace_package(files)
        output, errors = program.communicate("\n", 90)
    assert (program.returncode, output) == (0, "1\n"), errors


@pytest.mark.slow
def test_agents_and_a_watcher_of_the_latest_release_keep_working_without_a_restart(cluster, tmp_path):
    """As after an upgrade with pip or pipx."""
    files = exported(LATEST, tmp_path)
    n1, n2, n3 = cluster(3, voters="agent", env={"PYTHONPATH": str(files), "PYTHONSAFEPATH": "1"}).nodes
    assert n1.polity("found", "--expect", "3", "--min-votes", "3", "--wait").returncode == 0
    assert n1.polity("elect", "web").returncode == 0
    changes = tmp_path / "changes"
    command = [sys.executable, "-m", "polity_cli", "watch", "web"]
    with changes.open("w") as output, subprocess.Popen(command, env=n3.env, stdout=output) as watcher:
        try:
            wait_for(lambda: "n1" in changes.read_text(), 60, "the watcher to start")
            replace_package(files)
            # Each decision needs the votes of all three agents.
            assert n1.polity("transfer", "web", "--to", "n2").returncode == 0
            assert n2.polity("elect", "web").returncode == 0
            wait_for(lambda: "n2" in changes.read_text(), 60, "the watcher to report the transfer")
            assert watcher.poll() is None
        finally:
            watcher.kill()
    for node in n1, n2, n3:
        assert "Traceback" not in node.voter_log.read_text()
