"""The sinks for stdout and for a command."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from polity_cli.roles.watch.outbox import RoleChange
from polity_cli.roles.watch.sinks import CommandSink, DeliveryFailed, DeliveryStopped, LineSink, SinkClosed
from polity_cli.system.processes import is_running
from polity_cli.system.stop import Stop
from tests.support.watching import change, until


def line_of(change: RoleChange) -> str:
    return f"{change.role} {change.term}"


@pytest.fixture
def pipe() -> Iterator[tuple[int, int]]:
    reading, writing = os.pipe()
    yield reading, writing
    for fd in (reading, writing):
        try:
            os.close(fd)
        except OSError:
            continue


# Lines.


def test_each_change_is_a_line(pipe: tuple[int, int]) -> None:
    sink = LineSink(pipe[1], line_of)
    sink.deliver(change("backup", 1))
    sink.deliver(change("primär", 2))
    assert os.read(pipe[0], 1000) == "backup 1\nprimär 2\n".encode()


def test_a_partly_written_line_is_completed_first(monkeypatch: pytest.MonkeyPatch) -> None:
    written, room = bytearray(), [5]

    def write(fd: int, data: bytes) -> int:
        taken = data[: room[0]]
        if not taken:
            raise OSError(28, os.strerror(28))
        written.extend(taken)
        room[0] -= len(taken)
        return len(taken)

    monkeypatch.setattr(os, "write", write)
    sink = LineSink(7, line_of)
    for other in (change("backup", 1), change("backup", 1)):
        with pytest.raises(DeliveryFailed, match="No space left"):
            sink.deliver(other)
    room[0] = 10
    with pytest.raises(DeliveryFailed):
        sink.deliver(change("primary", 3))
    room[0] = 1000
    sink.deliver(change("primary", 3))
    sink.deliver(change("backup", 1))
    assert written.decode().splitlines() == ["backup 1", "primary 3", "backup 1"]


def test_a_closed_pipe_is_noticed_without_writing(pipe: tuple[int, int]) -> None:
    sink = LineSink(pipe[1], line_of)
    assert not sink.is_closed()
    os.close(pipe[0])
    assert sink.is_closed()
    with pytest.raises(SinkClosed):
        sink.deliver(change())


def test_a_sink_that_writes_to_a_file_is_not_reported_as_closed(tmp_path: Path) -> None:
    with (tmp_path / "file").open("w") as file:
        assert not LineSink(file.fileno(), line_of).is_closed()


# A command.


class Commands:
    """Creates command sinks with a common lock file."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.stop = Stop()

    def sink(self, command: str, *, timeout_s: float = 20, kill_grace_s: float = 5) -> CommandSink:
        return CommandSink(
            command,
            timeout_s=timeout_s,
            lock_path=str(self.folder / "state.running"),
            stop=self.stop,
            kill_grace_s=kill_grace_s,
        )


@pytest.fixture
def commands(tmp_path: Path) -> Commands:
    return Commands(tmp_path)


def test_a_command_gets_the_change_in_its_environment_and_writes_to_stderr(
    commands: Commands, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    words = '"$POLITY_ROLE,$POLITY_TERM,$POLITY_HOLDER,$POLITY_NODE"'
    sink = commands.sink(f"echo {words} >>{tmp_path}/output; echo loud; cat")
    sink.deliver(change("my role", 3, "n1"))
    sink.deliver(change("my role", 4, None))
    assert (tmp_path / "output").read_text() == "my role,3,n1,n9\nmy role,4,,n9\n"
    out, err = capfd.readouterr()
    assert (out, err) == ("", "loud\nloud\n")


@pytest.mark.parametrize(
    ("command", "why"),
    [("exit 3", "exit code 3"), ("kill -KILL $$", "signal 9"), ("/no/such/program", "exit code 127")],
)
def test_only_exit_code_0_confirms_the_delivery(commands: Commands, command: str, why: str) -> None:
    with pytest.raises(DeliveryFailed, match=why):
        commands.sink(command).deliver(change())


def test_a_command_that_exceeds_its_time_is_killed_with_its_children(
    commands: Commands, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    text = f"trap '' TERM; (trap '' TERM; echo $$ >>{pids}; sleep 60) & echo $! >>{pids}; sleep 60; sleep 60"
    with pytest.raises(DeliveryFailed, match=r"more than 0\.5 s"):
        commands.sink(text, timeout_s=0.5, kill_grace_s=0.2).deliver(change())
    found = [int(pid) for pid in pids.read_text().split()]
    assert len(found) == 2
    until(lambda: not any(is_running(pid) for pid in found), "all of them to end")


@pytest.mark.slow
def test_the_children_of_a_command_have_time_to_end_too(commands: Commands, tmp_path: Path) -> None:
    """The shell ends at once, and its child cleans up."""
    tidy = f"trap 'sleep 0.5; echo tidied >{tmp_path}/output; exit' TERM; while :; do sleep 0.05; done"
    with pytest.raises(DeliveryFailed, match="more than 1 s"):
        commands.sink(f'sh -c "{tidy}"; echo next', timeout_s=1.0).deliver(change())
    assert (tmp_path / "output").read_text() == "tidied\n"


def test_stopping_the_watcher_terminates_a_running_command(commands: Commands, tmp_path: Path) -> None:
    sink = commands.sink(
        f"trap 'echo ended >>{tmp_path}/output; exit 0' TERM; touch {tmp_path}/up; sleep 60 & wait"
    )
    ended: list[BaseException] = []

    def deliver() -> None:
        try:
            sink.deliver(change())
        except DeliveryStopped as error:
            ended.append(error)

    thread = threading.Thread(target=deliver)
    thread.start()
    until((tmp_path / "up").exists, "the command to start")
    commands.stop.set()
    thread.join(30)
    assert ended, "the delivery is not confirmed"
    assert (tmp_path / "output").read_text() == "ended\n"


def test_the_next_watcher_waits_for_the_command_of_a_killed_one(
    commands: Commands, tmp_path: Path, caplog
) -> None:
    """The command has inherited the lock."""
    up, go, output = tmp_path / "up", tmp_path / "go", tmp_path / "output"
    text = f"touch {up}; until test -e {go}; do sleep 0.02; done; echo $POLITY_TERM >>{output}"
    program = (
        "import sys\n"
        "from polity_cli.system.stop import Stop\n"
        "from polity_cli.roles.watch.sinks import CommandSink\n"
        "from tests.support.watching import change\n"
        "sink = CommandSink(sys.argv[1], timeout_s=60, lock_path=sys.argv[2], "
        "stop=Stop())\n"
        "sink.deliver(change(term=1))\n"
    )
    killed = subprocess.Popen([sys.executable, "-c", program, text, str(tmp_path / "state.running")])
    until(up.exists, "the first command to start")
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    thread = threading.Thread(target=commands.sink(text).deliver, args=(change(term=2),))
    thread.start()
    until(lambda: caplog.messages, "the second watcher to log that it waits")
    assert "fuser" in caplog.messages[0]
    assert not output.exists()
    go.touch()
    thread.join(30)
    assert output.read_text() == "1\n2\n"


def test_a_background_process_of_a_command_does_not_delay_the_next(
    commands: Commands, tmp_path: Path, caplog
) -> None:
    pid = tmp_path / "pid"
    commands.sink(f"sleep 60 & echo $! >{pid}").deliver(change())
    left = int(pid.read_text())
    try:
        commands.sink("exit 0").deliver(change())
        assert is_running(left)
    finally:
        os.kill(left, signal.SIGKILL)
    assert caplog.messages == []


def test_without_a_lock_file_nothing_is_delivered(tmp_path: Path) -> None:
    sink = CommandSink("exit 0", timeout_s=1, lock_path=str(tmp_path / "no" / "lock"), stop=Stop())
    with pytest.raises(DeliveryFailed, match="No such file"):
        sink.deliver(change())


def test_a_name_that_is_invalid_in_the_environment_is_an_error(commands: Commands) -> None:
    with pytest.raises(DeliveryFailed, match="null byte"):
        commands.sink("exit 0").deliver(change(holder="n\0"))


def test_without_stderr_the_output_is_discarded(
    commands: Commands, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "stderr", None)
    commands.sink("echo loud; echo louder >&2").deliver(change())
    assert capfd.readouterr() == ("", "")


def test_a_command_gets_the_holders_address_and_tags(tmp_path):
    command = f'echo "$POLITY_HOLDER_ADDRESS,$POLITY_HOLDER_TAGS" >>{tmp_path}/seen'
    sink = CommandSink(command, timeout_s=30, lock_path=None, stop=Stop())
    sink.deliver(change()._replace(address="192.0.2.1", tags={"port": "5432"}))
    sink.deliver(change(holder=None))
    assert (tmp_path / "seen").read_text() == '192.0.2.1,{"port": "5432"}\n,{}\n'
