"""With `--keep-on-failure`, every ending but a success keeps the role, and other nodes can see why."""

import os
import select
import signal
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.run.run_locks import file_of_role, is_left_behind, paths
from tests.cli.on_nodes import bootstrap_with_one_to_spare, run
from tests.real.cluster.commands import ask, ledger_of
from tests.real.cluster.runs import end, pid_in, running
from tests.support.privileges import AS_NOBODY, sudo  # noqa: F401 - a fixture

pytestmark = pytest.mark.slow

TIMEOUT_S = 90
HALTING = "--wait", "--keep-on-failure"
KILLED = "polity run was killed"


@pytest.fixture
def nodes(shared_cluster):
    return bootstrap_with_one_to_spare(shared_cluster(3, voters="agent")).nodes


@pytest.fixture
def role(tmp_path):
    return tmp_path.name


def halts_in_status(node, role):
    problems = ask(node, "status").data["work"]["problems"]
    return [each["text"] for each in problems if (each["kind"], each["role"]) == ("halted", role)]


def run_file(node, role):
    return Path(file_of_role(str(node.state_dir), "polity", node.name, role, "run"))


def wait_until_printed(process, text):
    printed = ""
    while text not in printed:
        assert select.select([process.stderr], [], [], TIMEOUT_S)[0], printed
        piece = os.read(process.stderr.fileno(), 4096).decode()
        assert piece, printed
        printed += piece


@pytest.mark.parametrize(
    ("ending", "why"),
    [
        ("status", "the command ended with 7"),
        ("unfinished", "left processes behind"),
        ("unhealthy", "unhealthy: "),
        ("quorum", "no quorum has confirmed it"),
        ("watchdog", "the watchdog of its command was killed"),
        ("runner", KILLED),
        ("machine", KILLED),
    ],
)
def test_a_halt_is_shown_until_the_command_succeeds(nodes, role, tmp_path, ending, why):
    failed, waiting, observer = nodes
    sick, ended = tmp_path / "sick", tmp_path / "ended"
    last = "sleep 600 &" if ending == "unfinished" else "exit 7"
    script = f"echo $PPID >{tmp_path}/watchdog; until [ -e {ended} ]; do sleep 0.1; done; {last}"
    options = ["--check", "1", "--grace", "8", "--kill-grace", "1", "--linger", "0.1"]
    options += ["--health-cmd", f"test ! -e {sick}", "--health-interval", "0.5", "--health-retries", "1"]
    with failed.popen("run", role, *HALTING, *options, "sh", "-c", script) as process:
        watchdog = pid_in(tmp_path / "watchdog")
        assert ask(observer, "who", role).data["halt"] is None
        if ending in ("status", "unfinished"):
            ended.touch()
        elif ending == "unhealthy":
            sick.touch()
        elif ending == "quorum":
            waiting.pause_voter()
            observer.pause_voter()
        elif ending == "runner":
            process.kill()
        elif ending == "watchdog":
            os.kill(watchdog, signal.SIGKILL)
        else:
            process.send_signal(signal.SIGSTOP)
            failed.kill()
            os.kill(watchdog, signal.SIGKILL)
            process.kill()
            failed.start()
        assert process.wait(TIMEOUT_S) != 0
    waiting.resume()
    observer.resume()

    with waiting.popen("run", role, *HALTING, "touch", str(tmp_path / "next")) as waiter:
        wait_until_printed(waiter, f"{role} has halted on {failed.name}")
        wait_for(lambda: halts_in_status(observer, role), TIMEOUT_S, "the status to show the halt")
        assert why in halts_in_status(observer, role)[0]
        assert ask(observer, "status", "--strict").code != 0
        assert why in ask(observer, "who", role).data["halt"]
        assert not (tmp_path / "next").exists()

        run(failed, "run", role, *HALTING, "test", "!", "-e", str(tmp_path / "next"), code=0)
        assert waiter.wait(TIMEOUT_S) == 0
    assert halts_in_status(observer, role) == []


def test_a_success_that_leaves_processes_which_cannot_be_killed_halts(nodes, role, tmp_path, sudo):  # noqa: F811
    left = tmp_path / "left"
    script = (
        f"{sudo} sh -c 'echo $$ >{left}; exec sleep 60' >&- 2>&- & until [ -s {left} ]; do sleep 0.1; done"
    )
    options = "--keep-on-failure", "--linger", "0", "--kill-grace", "1"
    with running(nodes[0], role, *options, "sh", "-c", script, user=AS_NOBODY) as process:
        code, _, error = end(process)
    os.kill(pid_in(left), signal.SIGKILL)
    assert (code, "left processes that could not be killed" in error) == (0, True), error
    assert run(nodes[1], "who", "--quiet", role, code=0)[0] == f"{nodes[0].name}\n"


def test_a_halt_ends_with_its_term(nodes, role):
    failed, other, _ = nodes
    run(failed, "run", role, *HALTING, "false", code=1)
    assert "has halted" in run(other, "run", role, "true", code=3)[1]
    out, error = run(other, "who", role, code=0)
    assert out == f"{failed.name} holds {role} (term 1)\n"
    run(other, *error.split("`")[1].split()[1:], code=0)  # the hint
    run(failed, "elect", role, code=0)
    assert halts_in_status(other, role) == []
    assert ask(other, "who", role).data["halt"] is None


def test_a_halt_is_shown_however_many_others_the_node_has(nodes, role):
    failed, other, _ = nodes
    run(failed, "run", role, *HALTING, "false", code=1)
    for number in range(100):
        run_file(failed, f"{role}-{number}").write_text(
            run_file(failed, role).read_text().replace(role, f"{role}-{number}")
        )
    assert halts_in_status(other, role)
    assert ask(other, "who", role).data["halt"]


def test_a_lifted_halt_leaves_no_file(nodes, role):
    failed, other, _ = nodes
    lifted = f"{role}-lifted"
    for name in (role, lifted):
        run(failed, "run", name, *HALTING, "false", code=1)
    run(other, "recall", lifted, code=0)
    wait_for(lambda: not run_file(failed, lifted).exists(), TIMEOUT_S, "the agent to delete the halt")
    assert halts_in_status(other, role)


def test_halted_seats_are_shown(nodes, role):
    for node in nodes[:2]:
        run(node, "run", role, "--max", "2", *HALTING, "false", code=1)
    for words, code in ((("who", role, "--max", "2"), 0), (("run", role, "--max", "2", "true"), 3)):
        assert run(nodes[2], *words, code=code)[1].count("has halted on") == 2


def test_a_repetition_that_cannot_start_keeps_the_halt(nodes, role, tmp_path):
    failed, other, _ = nodes
    broken = tmp_path / "broken"
    broken.write_text(f"#!{tmp_path}\n")
    broken.chmod(0o755)
    run(failed, "run", role, *HALTING, str(broken), code=126)
    run(other, "who", role, code=4)
    run(failed, "run", role, *HALTING, "false", code=1)
    run(failed, "run", role, *HALTING, str(broken), code=126)
    assert ask(other, "who", role).data["halt"] == "the command ended with 1"


@pytest.mark.parametrize("options", [(), ("--keep",), ("--wait-for", "2"), ("--slot-id", "1")], ids=str)
def test_another_command_on_the_halted_node_does_not_end_the_halt(nodes, role, tmp_path, options):
    failed, other, _ = nodes
    run(failed, "run", role, *HALTING, "false", code=1)
    error = run(failed, "run", role, *options, "touch", str(tmp_path / "ran"), code=3)[1]
    cause, hint = error.splitlines()[-2:]
    assert f"has halted on {failed.name}" in cause
    assert "--keep-on-failure" in hint
    assert not (tmp_path / "ran").exists()
    assert ask(other, "who", role).data["halt"] == "the command ended with 1"


@pytest.mark.parametrize("ending", ["repetition", "resignation"])
def test_another_command_on_the_halted_node_waits_for_the_end_of_the_halt(nodes, role, ending):
    failed = nodes[0]
    run(failed, "run", role, *HALTING, "false", code=1)
    with failed.popen("run", role, "--wait", "true") as waiter:
        wait_until_printed(waiter, f"{role} has halted on {failed.name}")
        words = ("run", role, *HALTING, "true") if ending == "repetition" else ("resign", role)
        run(failed, *words, code=0)
        assert waiter.wait(TIMEOUT_S) == 0


@pytest.mark.parametrize("options", [(), ("--wait",)], ids=str)
def test_another_command_on_the_halted_node_takes_a_free_seat(nodes, role, options):
    failed, other, _ = nodes
    run(failed, "run", role, "--max", "2", *HALTING, "false", code=1)
    assert run(failed, "run", role, "--max", "2", *options, "printenv", "POLITY_SEAT", code=0)[0] == "2\n"
    assert ask(other, "who", role).data["halt"] == "the command ended with 1"


def test_a_halt_gives_a_hook_nothing_to_release(nodes, role):
    failed = nodes[0]
    run(failed, "run", role, *HALTING, "false", code=1)
    newest = max(paths(str(ledger_of(failed).parent), "polity", failed.name), key=os.path.getmtime)
    os.utime(newest, (0, 0))
    assert not is_left_behind(newest)
