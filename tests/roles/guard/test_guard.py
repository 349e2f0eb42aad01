"""The guard refuses lower terms, and never runs two commands at once."""

import errno
import os
import pty
import random
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.devcluster import wait_for
from polity_cli.errors import BadInput, GuardBusy, NotStarted, TermRefused
from polity_cli.roles.guard import guard, state_file
from polity_cli.roles.guard.state_file import GuardState
from polity_cli.system.processes import children
from tests.support.guards import POLITY, TIMEOUT_S, Place, environment, ignore, json_of, kill
from tests.support.needs import demand
from tests.support.terminals import read_to_end

# Terms


@pytest.mark.slow
def test_only_lower_terms_are_refused(place: Place) -> None:
    codes = [place.run(term, "true").returncode for term in (3, 3, 5, 4, 3, 5, 6, 5)]
    assert codes == [0, 0, 0, 3, 3, 0, 0, 3]
    assert place.seen() == 6


def test_a_refusal_names_both_terms_and_starts_nothing(place: Place) -> None:
    place.run(9, options=("--role", "backup"))
    done = place.run(7, "touch", str(place.log))
    assert done.returncode == 3
    assert not place.log.exists()
    message, hint = done.stderr.splitlines()
    assert message == f"polity: term 7 of backup is refused: {place.state} has seen term 9"
    assert "must stop" in hint
    assert "polity who backup" in hint
    assert place.seen() == 9


def test_the_term_is_recorded_before_the_command_starts(place: Place) -> None:
    place.run(3, "true")
    done = place.run(9, "cat", str(place.state))
    assert "\nterm 9\n" in done.stdout


def test_the_command_has_stdin_its_term_and_its_role(place: Place) -> None:
    script = 'read -r word; echo "$word $POLITY_ROLE $POLITY_TERM"; echo talk >&2'
    done = subprocess.run(
        place.words(7, "sh", "-c", script, options=("--role", "the backup")),
        env=environment(),
        input="hello\n",
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.stdout, done.stderr, done.returncode) == ("hello the backup 7\n", "talk\n", 0)
    # Without --role the command gets the role of the state file.
    assert place.run(7, "sh", "-c", "echo $POLITY_ROLE").stdout == "the backup\n"


def test_the_highest_possible_term_passes(place: Place) -> None:
    assert place.run(MAX_TERM).returncode == 0
    assert place.run(MAX_TERM - 1).returncode == 3
    assert place.run(MAX_TERM + 1).returncode == 2


# Roles


@pytest.mark.slow
def test_a_state_file_keeps_its_role(place: Place) -> None:
    assert place.run(7).returncode == 0
    assert place.run(7, options=("--role", "backup")).returncode == 0
    done = place.run(9, "touch", str(place.log), options=("--role", "primary"))
    assert done.returncode == 2
    assert "belongs to the role 'backup', not to 'primary'" in done.stderr
    assert not place.log.exists()
    assert state_file.read(str(place.state)) == GuardState(7, "backup")
    assert place.run(9).returncode == 0
    assert state_file.read(str(place.state)) == GuardState(9, "backup")


def test_a_refused_caller_does_not_set_the_role(place: Place) -> None:
    place.run(9)
    assert place.run(7, options=("--role", "backup")).returncode == 3
    assert state_file.read(str(place.state)) == GuardState(9, None)


def test_all_valid_role_names_can_be_stored(place: Place) -> None:
    for number, role in enumerate(["a", "Büro  2", "term 9", "sum 00000000", "x" * 128]):
        path = str(place.folder / str(number))
        guard.check(path, 5, role, wait_s=0, on_wait=ignore)
        assert state_file.read(path) == GuardState(5, role)


# One at a time


@pytest.mark.slow
def test_a_higher_term_waits_for_the_command_of_a_lower_one(place: Place) -> None:
    enough = place.folder / "enough"
    place.sleeper(7, f"until [ -e '{enough}' ]; do sleep 0.05; done; echo end >> '{place.log}'")
    second = place.start(9, "cat", str(place.log))
    assert second.stderr.readline().startswith("waiting up to 60 s for a command of term 7 (process ")
    enough.touch()
    assert (second.wait(TIMEOUT_S), second.stdout.read()) == (0, "end\n")


@pytest.mark.slow
def test_after_a_timeout_the_higher_term_stays_recorded(place: Place) -> None:
    first = place.sleeper(7)
    done = place.run(9, "touch", str(place.log), options=("--wait", "1"))
    assert done.returncode == 5
    message, hint = done.stderr.splitlines()[-2:]
    who = f"a command of term 7 (process {place.process()})"
    assert message == f"polity: {who} is still running under the guard of {place.state} after 1 s"
    assert "Term 9 is recorded" in hint
    assert first.poll() is None
    # The refusal comes at once, not after a wait.
    assert place.run(7, "touch", str(place.log), options=("--wait", "3600")).returncode == 3
    assert first.poll() is None
    assert not place.log.exists()
    assert json_of(place.run(9, options=("--json", "--wait", "0")))["outcome"] == "busy"


@pytest.mark.slow
def test_a_waiting_guard_is_refused_when_a_higher_term_comes(place: Place) -> None:
    place.sleeper(7)
    waiting = place.start(9, "touch", str(place.log))
    wait_for(lambda: place.seen() == 9, TIMEOUT_S, "term 9")
    assert place.run(11, options=("--wait", "0")).returncode == 5
    _, err = waiting.communicate(timeout=20)
    assert waiting.returncode == 3
    assert "has seen term 11" in err
    assert not place.log.exists()


def test_the_term_is_checked_again_after_the_wait(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """A higher term may have come and gone between the last check and the lock."""
    real = guard._lock_running

    def overtaken(path: str, *how: Any, **more: Any) -> int | None:
        fd = real(path, *how, **more)
        state_file.write(path, GuardState(11))
        return fd

    monkeypatch.setattr(guard, "_lock_running", overtaken)
    for call in (
        lambda: guard.check(str(place.state), 9, None, wait_s=0, on_wait=ignore),
        lambda: guard.run(str(place.state), 9, None, ["touch", str(place.log)], wait_s=0, on_wait=ignore),
    ):
        place.state.unlink(missing_ok=True)
        with pytest.raises(TermRefused):
            call()
    assert not place.log.exists()


def test_a_stale_term_in_the_running_file_does_not_let_a_lower_term_pass(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """FILE was moved away, so terms began again. FILE.running still has the higher term of an earlier
    command."""
    guard.run(str(place.state), 13, None, ["true"], wait_s=0, on_wait=ignore)
    place.state.unlink()
    real = guard._record
    recorded: list[int] = []

    def record(path: str, term: int, role: str | None) -> Any:
        if len(recorded) == 1:  # the command of term 1 has the lock, and is about to be checked again
            recorded.append(0)
            with pytest.raises(GuardBusy, match=r"^a command of term 1 is still running"):
                guard.check(path, 3, None, wait_s=0, on_wait=ignore)
        recorded.append(term)
        return real(path, term, role)

    monkeypatch.setattr(guard, "_record", record)
    with pytest.raises(TermRefused):
        guard.run(str(place.state), 1, None, ["touch", str(place.log)], wait_s=0, on_wait=ignore)
    assert not place.log.exists()


def test_a_command_runs_although_its_term_cannot_be_written_to_the_running_file(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    guard.run(str(place.state), 7, None, ["true"], wait_s=0, on_wait=ignore)

    def fail(*_: object) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "pwrite", fail)
    command = ["sh", "-c", f"[ ! -s '{place.state}.running' ] || exit 9"]
    assert guard.run(str(place.state), 7, None, command, wait_s=0, on_wait=ignore) == 0


def test_on_a_full_disk_a_command_can_check_its_own_term(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Overwriting a file needs no room, but truncating it first would."""
    guard.run(str(place.state), 7, None, ["true"], wait_s=0, on_wait=ignore)
    cut: list[int] = []
    monkeypatch.setattr(os, "ftruncate", lambda fd, length: cut.append(length))
    size = os.path.getsize(f"{place.state}.running")
    command = [*POLITY, "--state", str(place.state)]
    assert guard.run(str(place.state), 7, None, command, wait_s=0, on_wait=ignore) == 0
    assert (cut, os.path.getsize(f"{place.state}.running")) == ([], size)


def test_commands_of_one_term_run_one_after_the_other(place: Place) -> None:
    place.sleeper(7)
    assert place.run(7, "true", options=("--wait", "0")).returncode == 5


@pytest.mark.slow
def test_a_command_can_check_its_own_term(place: Place) -> None:
    ask = " ".join([*POLITY, "--state", str(place.state)])
    first = place.sleeper(7, f"{ask}; echo $?; read -r go; {ask}; echo $?; exec sleep 60")
    assert first.stdout is not None
    first.stdout.readline()
    assert first.stdout.readline() == "0\n"
    assert place.run(9, options=("--wait", "0")).returncode == 5
    first.kill()


@pytest.mark.slow
def test_the_lock_survives_a_killed_guard(place: Place) -> None:
    first = place.sleeper(7)
    process = place.process()
    first.kill()
    first.wait(10)
    assert place.run(9, "touch", str(place.log), options=("--wait", "0.5")).returncode == 5
    assert not place.log.exists()
    second = place.start(9, "touch", str(place.log))
    wait_for(lambda: place.is_at_the_lock(second), TIMEOUT_S, "it to come to the lock")
    assert second.poll() is None
    kill(process)
    assert second.wait(20) == 0
    assert place.log.exists()


def test_the_lock_stays_if_the_command_closes_inherited_descriptors(place: Place) -> None:
    closing = "import os, signal; os.closerange(3, 1000); print('up', flush=True); signal.pause()"
    first = place.start(7, sys.executable, "-c", closing)
    assert first.stdout is not None
    first.stdout.readline()
    assert place.run(9, "true", options=("--wait", "0.5")).returncode == 5


@pytest.mark.slow
def test_background_processes_of_a_command_keep_the_lock(place: Place) -> None:
    place.log.touch()
    first = place.sleeper(7, f"while [ -e '{place.log}' ]; do sleep 0.05; done >&- 2>&- & exit 4")
    try:
        assert first.wait(10) == 4
        assert place.run(9, "true", options=("--wait", "0")).returncode == 5
    finally:
        place.log.unlink()
    assert place.run(9, "true").returncode == 0


@pytest.mark.slow
def test_commands_of_many_guards_run_in_the_order_of_their_terms(place: Place) -> None:
    """Thirty guards start at once. Each command appends a line when it starts and when it exits."""
    rng = random.Random(7)
    terms = [rng.randint(1, 12) for _ in range(30)]
    script = 'echo "begin $POLITY_TERM" >> "$0"; sleep 0.05; echo "end $POLITY_TERM" >> "$0"'
    started = [
        (term, place.start(term, "sh", "-c", script, str(place.log), options=("--wait", "100")))
        for term in terms
    ]
    codes = [(term, one.wait(120)) for term, one in started]
    events = [line.split() for line in place.log.read_text().splitlines()]
    started_terms = [int(term) for word, term in events if word == "begin"]
    assert started_terms == sorted(started_terms)
    assert [word for word, _ in events] == ["begin", "end"] * len(started_terms)
    assert sorted(started_terms) == sorted(term for term, code in codes if code == 0)
    assert {code for _, code in codes} <= {0, 3}
    assert max(terms) in started_terms
    assert place.seen() == max(terms)


# Checks without a command


@pytest.mark.slow
def test_a_check_waits_for_the_command_of_a_lower_term(place: Place) -> None:
    """So in `polity guard ... && work`, the work starts when the earlier command has ended."""
    place.sleeper(7, f"sleep 1.5; touch '{place.log}'")
    assert place.run(9).returncode == 0
    assert place.log.exists()


def test_the_check_function_raises_errors_for_bad_input_and_lower_terms(place: Place) -> None:
    state = str(place.state)
    with pytest.raises(BadInput):
        guard.check(state, 0, None, wait_s=0, on_wait=ignore)
    with pytest.raises(BadInput):
        guard.check(state, 1, " ", wait_s=0, on_wait=ignore)
    guard.check(state, 9, None, wait_s=0, on_wait=ignore)
    with pytest.raises(TermRefused) as caught:
        guard.check(state, 7, None, wait_s=0, on_wait=ignore)
    assert (caught.value.term, caught.value.highest) == (7, 9)


def test_a_role_has_one_name_however_it_was_typed(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    state = str(place.state)
    for term, role in enumerate(("cafe\u0301", "caf\u00e9", "cafe\u0301"), 1):
        guard.check(state, term, role, wait_s=0, on_wait=ignore)
    assert state_file.read(state) == GuardState(3, "café")
    state_file.write(state, GuardState(4, "cafe\u0301"))  # by an earlier version
    guard.check(state, 5, "caf\u00e9", wait_s=0, on_wait=ignore)
    with pytest.raises(BadInput, match=r"is invisible or looks like another, U\+200B"):
        guard.check(f"{state}.2", 1, "web\u200b", wait_s=0, on_wait=ignore)
    monkeypatch.setenv("POLITY_ROLE", "web\u200b")  # by `polity run`: a role that an earlier version made
    guard.check(f"{state}.2", 1, "web\u200b", wait_s=0, on_wait=ignore)


# The command has its own exit code, signals and streams


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "code"),
    [("exit 0", 0), ("exit 1", 1), ("exit 3", 3), ("exit 255", 255), ("kill -9 $$", 137), ("kill $$", 143)],
)
def test_the_exit_code_is_the_commands_own(place: Place, script: str, code: int) -> None:
    assert place.run(7, "sh", "-c", script).returncode == code


def test_a_guard_running_as_pid_1_of_a_container_exits_on_sigterm(place: Place) -> None:
    """The kernel discards signals that such a process does not handle."""
    demand(None if os.geteuid() == 0 else "only root makes namespaces")
    place.sleeper(7)
    words = ["unshare", "--pid", "--fork", "--mount-proc", *place.words(8, "echo", "started")]
    with subprocess.Popen(words, env=environment(), stdout=subprocess.PIPE, text=True) as container:
        (first,) = wait_for(lambda: list(children(container.pid)), TIMEOUT_S, "the first process")
        wait_for(lambda: place.seen() == 8, TIMEOUT_S, "term 8")  # now it waits for the first command
        os.kill(first, signal.SIGTERM)
        place.close()
        assert container.communicate(timeout=20)[0] == ""
    assert container.returncode == 128 + signal.SIGTERM


def test_a_deleted_current_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "gone").mkdir()
    text = 'rmdir "$PWD"; exec "$@"'
    words = ("sh", "-c", text, "-", *POLITY, "--state", "relative", "--term", "1", "--", "true")
    done = subprocess.run(
        words, cwd=tmp_path / "gone", env=environment(), capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, "relative: the current directory is gone" in done.stderr) == (8, True), (
        done.stderr
    )


@pytest.mark.slow
def test_a_failed_start_has_the_exit_code_of_env(place: Place) -> None:
    plain = place.folder / "plain"
    plain.write_text("#!/bin/sh\n")
    script = place.folder / "script"
    script.write_text("#!/no/such/shell\n")
    script.chmod(0o755)
    for command, code in ((str(plain), 126), (str(place.folder), 126), (str(script), 127), ("no-such", 127)):
        done = place.run(7, command)
        assert done.returncode == code, done
        assert done.stderr.startswith(f"polity: '{command}' cannot be started: ")
    # The failed start does not leave the resource locked.
    assert place.run(7, "true", options=("--wait", "0")).returncode == 0


def test_an_empty_command_name_is_not_found(place: Place) -> None:
    """As in `polity guard -- "$UNSET"`."""
    done = place.run(7, "")
    assert (done.returncode, done.stderr.startswith("polity: '' cannot be started: ")) == (127, True)


def test_a_lack_of_processes_exits_with_125(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> int:
        raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")

    monkeypatch.setattr(os, "posix_spawnp", refuse)
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    with pytest.raises(NotStarted) as caught:
        guard.run(str(place.state), 7, None, ["true"], wait_s=0, on_wait=ignore)
    assert caught.value.exit_code == 125
    assert signal.pthread_sigmask(signal.SIG_BLOCK, []) == before


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1])
def test_signals_are_forwarded_and_the_guard_waits(place: Place, number: signal.Signals) -> None:
    name = number.name.removeprefix("SIG")
    first = place.sleeper(7, "while :; do sleep 0.1; done", trap=f"trap 'echo {name}; exit 9' {name}")
    first.send_signal(number)
    assert first.wait(20) == 9
    assert first.stdout is not None
    assert first.stdout.read() == f"{name}\n"


def test_the_exit_code_reflects_the_signal_that_killed_the_command(place: Place) -> None:
    first = place.sleeper(7)
    first.terminate()
    assert first.wait(20) == 143


def test_a_late_signal_does_not_hide_the_exit_code(place: Place) -> None:
    program = (
        "import os, signal, sys\n"
        "from polity_cli.roles.guard import guard\n"
        "real = guard._await\n"
        "def late(*how):\n"
        "    code = real(*how)\n"
        "    os.kill(os.getpid(), signal.SIGTERM)\n"
        "    return code\n"
        "guard._await = late\n"
        "sys.exit(guard.run(sys.argv[1], 7, None, ['sh', '-c', 'exit 4'], wait_s=0, on_wait=print))\n"
    )
    assert subprocess.run([sys.executable, "-c", program, str(place.state)], check=False).returncode == 4


@pytest.mark.slow
def test_a_waiting_guard_exits_immediately_on_a_signal(place: Place) -> None:
    place.sleeper(7)
    for number, code in ((signal.SIGTERM, -15), (signal.SIGINT, 130)):
        waiting = place.start(9, "touch", str(place.log))
        assert waiting.stderr is not None
        assert "waiting up to" in waiting.stderr.readline()
        waiting.send_signal(number)
        assert waiting.wait(20) == code
    assert not place.log.exists()


@pytest.mark.slow
def test_the_command_inherits_ignored_signals_but_not_pythons(place: Place) -> None:
    show = "grep -E '^Sig(Ign|Blk)' /proc/self/status"
    done = subprocess.run(
        ["sh", "-c", f"trap '' HUP; {show}; exec \"$@\"", "sh", *place.words(7, "sh", "-c", show)],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    blocked, ignored, blocked_there, ignored_there = (
        int(line.split()[1], 16) for line in done.stdout.splitlines()
    )
    assert blocked == blocked_there
    # glibc's posix_spawn ignores the two signals that it keeps for itself, 32 and 33.
    assert ignored == ignored_there & ~(3 << 31)
    first = place.sleeper(7, "sleep 1; exit 5", trap="trap '' HUP")
    first.send_signal(signal.SIGHUP)
    assert first.wait(20) == 5


@pytest.mark.slow
def test_ctrl_c_in_a_terminal_reaches_the_command_once(place: Place) -> None:
    ours, theirs = pty.openpty()
    count = (
        "import signal\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])\n"
        "print('up', flush=True)\n"
        "while signal.sigtimedwait([signal.SIGINT], 2): print('got', flush=True)\n"
        "raise SystemExit(6)\n"
    )
    started = subprocess.Popen(
        ["setsid", "-c", *place.words(7, sys.executable, "-c", count)],
        env=environment(),
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
    )
    os.close(theirs)
    shown = b""
    try:
        while b"up" not in shown:
            shown += os.read(ours, 1000)
        # The guard is stopped meanwhile. Otherwise two signals at once would merge into one.
        started.send_signal(signal.SIGSTOP)
        os.write(ours, b"\x03")
        while b"got" not in shown:
            shown += os.read(ours, 1000)
        started.send_signal(signal.SIGCONT)
        shown += read_to_end(ours)
    finally:
        os.close(ours)
    assert started.wait(20) == 6
    assert shown.count(b"got") == 1


@pytest.mark.slow
@pytest.mark.parametrize("stream", [0, 1, 2])
def test_the_lock_never_reuses_the_descriptor_of_a_closed_stream(place: Place, stream: int) -> None:
    words = place.words(7, "sh", "-c", f"[ -e /proc/$$/fd/{stream} ]; exit $((5 + $?))")
    closing = f'exec "$@" {stream}{"<" if stream == 0 else ">"}&-'
    done = subprocess.run(["sh", "-c", closing, "sh", *words], env=environment(), check=False)
    assert done.returncode == 6


@pytest.mark.slow
def test_the_end_of_the_command_is_noticed_with_other_threads(place: Place) -> None:
    """The kernel may give SIGCHLD to another thread."""
    is_over = threading.Event()
    others = [threading.Thread(target=is_over.wait) for _ in range(4)]
    for other in others:
        other.start()
    try:
        for term in range(1, 40):
            code = guard.run(str(place.state), term, None, ["true"], wait_s=0, on_wait=ignore)
            assert code == 0
    finally:
        is_over.set()
