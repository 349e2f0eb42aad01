"""The hook as a process: its output, which is the answer or nothing, and its ledger."""

import io
import os
import random
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import msgpack
import pytest

from polity_cli.core.config.environment import load_for_voter
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.rollback import NO_CHECK
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.voter import hook_event
from polity_cli.core.voter.handler import handle
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.devcluster import wait_for
from polity_cli.system import locks
from tests.core.voter.hooks import NODE, HookNode, Result
from tests.core.voter.hooks import node as node
from tests.core.voter.hooks import restored_logger as restored_logger
from tests.core.voter.old_leases import store_lease_that_is_over, stored_seconds

POLITY = b"pol-ity1"
ATTEMPT = b"attempt1"


@pytest.fixture
def bootstrapped(node: HookNode) -> HookNode:
    """A state directory whose ledger has entered a polity of one."""
    with closing(node.ledger()) as ledger:
        record = first_record(POLITY, [Enrolled(ledger.me().voter, NODE)], QuorumPercentage(0.5, 1))
        data = voter_list_codec.encode_record(record)
        digest = voter_list_codec.digest(data)
        with ledger.transaction("") as transaction:
            for at, page in enumerate(voter_list_codec.pages(data)):
                transaction.save_page(digest, at, len(voter_list_codec.pages(data)), page)
            transaction.enter(VoterIdentity(ledger.me().voter, POLITY, 1, digest))
    return node


def prepare(number: int) -> m.Prepare:
    return m.Prepare(ATTEMPT, POLITY, 1, "leader", Ballot(number, ATTEMPT))


def test_the_answer_is_the_only_output_and_is_in_the_ledger(bootstrapped: HookNode) -> None:
    reply = bootstrapped.ask(prepare(1))
    assert isinstance(reply, m.State)
    assert reply.promised == Ballot(1, ATTEMPT)
    assert bootstrapped.register() == Register(promised=Ballot(1, ATTEMPT))
    assert bootstrapped.log_text() == ""


@pytest.mark.parametrize("event", ["query", "member-join"])
def test_any_event_makes_the_hook_record_that_a_lease_has_expired(bootstrapped: HookNode, event: str) -> None:
    store_lease_that_is_over(bootstrapped.ledger_file)
    payload = codec.encode(prepare(1)) if event == "query" else b"n1\t127.0.0.1\t\tpolity=voter"
    assert bootstrapped.run(payload, SERF_EVENT=event).code == 0
    assert stored_seconds(bootstrapped.ledger_file) == 0


def test_the_first_query_creates_the_ledger_and_the_voter(node: HookNode) -> None:
    first, second = (node.ask(m.Fetch(ATTEMPT, b"", 0)) for _ in range(2))
    assert isinstance(first, m.Page)
    assert first.pages == 0
    assert first == second
    with closing(node.ledger()) as ledger:
        assert ledger.me().voter == first.voter


def test_an_announcement_is_recorded_and_not_answered(bootstrapped: HookNode) -> None:
    tenure = VACANT.filled_by("n2", b"claim--1")
    message = m.Announce(POLITY, 1, "leader", Ballot(3, b"proposer"), tenure)
    result = bootstrapped.run(
        codec.encode(message),
        SERF_EVENT="user",
        SERF_QUERY_NAME=None,
        SERF_USER_EVENT="polity",
        SERF_USER_LTIME="9",
    )
    assert result == Result(0, b"", b"")
    assert bootstrapped.register().confirmed == tenure


GARBAGE = {
    "nothing": b"",
    "a newline": b"\n",
    "text": b"deploy now",
    "json": b'{"version": 1}',
    "random": random.Random(1).randbytes(600),
    "another msgpack": msgpack.packb({"a": [1, 2, 3]}),
    "a future version": msgpack.packb([codec.VERSION + 1, 1, ATTEMPT, POLITY, 1, "leader"]),
    "an unknown kind": msgpack.packb([codec.VERSION, 99, ATTEMPT]),
    "too few fields": msgpack.packb([codec.VERSION, 1, ATTEMPT]),
    "a reply": codec.encode(m.Refusal(ATTEMPT, b"voter--1", POLITY, 1, b"", m.BEHIND)),
    "two messages": codec.encode(prepare(9)) * 2,
    "far too long": codec.encode(prepare(9)) + b"x" * 100_000,
    "deep": b"\x91" * 5000,
}


@pytest.mark.slow
@pytest.mark.parametrize("payload", GARBAGE.values(), ids=GARBAGE)
def test_an_invalid_message_is_logged_but_neither_answered_nor_recorded(
    bootstrapped: HookNode, payload: bytes
) -> None:
    before = bootstrapped.register()
    result = bootstrapped.run(payload[:60_000])
    assert result == Result(1, b"", b"")
    assert len(bootstrapped.log_text().splitlines()) == 1
    assert "Garbled" in bootstrapped.log_text() or "FutureVersion" in bootstrapped.log_text()
    assert len(bootstrapped.log_text()) < 500
    assert bootstrapped.register() == before


def test_with_a_damaged_ledger_the_hook_does_not_vote(bootstrapped: HookNode) -> None:
    for beside in ("-wal", "-shm"):
        Path(f"{bootstrapped.ledger_file}{beside}").unlink(missing_ok=True)
    bootstrapped.ledger_file.write_bytes(b"no ledger at all" * 1000)
    assert bootstrapped.run(codec.encode(prepare(1))) == Result(1, b"", b"")
    assert "damaged" in bootstrapped.log_text()
    assert bootstrapped.ledger_file.read_bytes() == b"no ledger at all" * 1000


def test_an_untagged_hook_outside_the_voter_set_answers_no_roll_call(node: HookNode) -> None:
    roll_call = codec.encode(m.Fetch(b"attempt1", b"", 0))
    assert node.run(roll_call, SERF_TAG_POLITY=None) == Result(0, b"", b"")
    names = {"POLITY_NAMESPACE": "my-db", "SERF_QUERY_NAME": "my-db"}
    assert node.run(roll_call, SERF_TAG_POLITY=None, SERF_TAG_MY_DB="voter", **names) != Result(0, b"", b"")


def test_with_the_ledger_of_another_node_the_hook_does_not_vote(bootstrapped: HookNode) -> None:
    copy = ledger_path(str(bootstrapped.state_dir), "polity", "n2")
    with closing(bootstrapped.ledger()) as ledger:
        ledger.check()
    bootstrapped.ledger_file.rename(copy)
    assert bootstrapped.run(codec.encode(prepare(1)), SERF_SELF_NAME="n2") == Result(1, b"", b"")
    assert "belongs to the node 'n1'" in bootstrapped.log_text()


@pytest.mark.parametrize("kind", ["below a file", "in proc"])
def test_without_a_writable_state_directory_the_hook_does_not_vote(
    node: HookNode, tmp_path: Path, kind: str
) -> None:
    # Not by file modes, because root ignores them and may run the tests.
    if kind == "below a file":
        (tmp_path / "file").write_text("")
        folder = str(tmp_path / "file" / "state")
    else:
        folder = "/proc/polity"
    result = node.run(codec.encode(m.Fetch(ATTEMPT, b"", 0)), POLITY_STATE_DIR=folder)
    assert result == Result(1, b"", b"")
    assert "cannot be opened for writing" in node.log_text()


@pytest.mark.parametrize(
    "changes",
    [
        {"SERF_QUERY_NAME": "deploy"},
        {"SERF_EVENT": "member-join", "SERF_QUERY_NAME": None},
        {"SERF_EVENT": "user", "SERF_QUERY_NAME": None, "SERF_USER_EVENT": "deploy"},
        {"SERF_SELF_NAME": None},
    ],
    ids=["another query", "a member event", "another user event", "no node name"],
)
def test_other_events_are_ignored(bootstrapped: HookNode, changes: dict[str, str | None]) -> None:
    assert bootstrapped.run(codec.encode(prepare(1)), **changes) == Result(0, b"", b"")
    assert bootstrapped.log_text() == ""
    assert bootstrapped.register() == Register()


@pytest.mark.parametrize("place", ["a file", "syslog", "nowhere"])
def test_a_command_that_the_hook_starts_writes_to_the_hooks_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    log = tmp_path / "log"
    (tmp_path / "logger").write_text(f'#!/bin/sh\n[ "$*" = "-t polity-hook" ] && exec cat >>{log}\n')
    (tmp_path / "logger").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.delenv("POLITY_HOOK_LOG", raising=False)
    if place != "syslog":
        monkeypatch.setenv("POLITY_HOOK_LOG", str(log if place == "a file" else tmp_path / "none" / "log"))
    session = tmp_path / "session"
    command = f"cut -d' ' -f6 /proc/self/stat >{session}.new; mv {session}.new {session}; echo done"
    words = ("guard", "--state", str(tmp_path / "state"), "--term", "7", "--", "/bin/sh", "-c", command)
    hook_event._start_polity(*words)
    wait_for(session.exists, 20, "the command to run")
    assert int(session.read_text()) != os.getsid(0), "it outlives the Serf agent"
    if place != "nowhere":
        wait_for(lambda: log.exists() and "done" in log.read_text(), 20, "its output")


def test_started_by_hand_the_hook_logs_what_it_is(node: HookNode) -> None:
    result = node.run(b"", SERF_EVENT=None, SERF_QUERY_NAME=None, SERF_SELF_NAME=None)
    assert result == Result(1, b"", b"")
    assert "polity serf-config" in node.log_text()


def test_with_a_bad_namespace_or_configuration_the_hook_does_not_vote(node: HookNode, tmp_path: Path) -> None:
    assert node.run(b"x", POLITY_NAMESPACE="no blanks allowed") == Result(1, b"", b"")
    assert "cannot be used" in node.log_text()
    bad = tmp_path / "bad.toml"
    bad.write_text("state_dir = [")
    assert node.run(b"x", POLITY_NAMESPACE=None, POLITY_CONFIG=str(bad)) == Result(1, b"", b"")
    assert "is not valid TOML" in node.log_text()


def test_settings_that_the_environment_lacks_come_from_the_configuration_file(
    node: HookNode, tmp_path: Path
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text(f'state_dir = "{tmp_path / "elsewhere"}"\nnamespace = "lab"\n')
    unset: dict[str, str | None] = {"POLITY_STATE_DIR": None, "POLITY_NAMESPACE": None}
    result = node.run(
        codec.encode(m.Fetch(ATTEMPT, b"", 0)), POLITY_CONFIG=str(config), SERF_QUERY_NAME="lab", **unset
    )
    assert result.code == 0, node.log_text()
    assert Path(ledger_path(str(tmp_path / "elsewhere"), "lab", NODE)).exists()


@pytest.mark.slow
def test_a_hook_killed_at_any_time_leaves_a_valid_ledger_that_never_goes_back(bootstrapped: HookNode) -> None:
    rng = random.Random(20260)
    started = time.monotonic()
    bootstrapped.ask(prepare(1))
    usual_s = time.monotonic() - started
    promised, answered, unanswered, longest_s = 1, 0, 0, usual_s
    for number in range(2, 32):
        with bootstrapped.start(codec.encode(prepare(number))) as hook:
            try:
                hook.wait(rng.uniform(0.0, longest_s))
            except subprocess.TimeoutExpired:
                hook.kill()
            out, err = hook.communicate()
        assert err == b""
        after = bootstrapped.register()
        assert after.accepted == ZERO
        assert after.promised in (Ballot(promised, ATTEMPT), Ballot(number, ATTEMPT)), number
        if out:
            reply = codec.decode_reply(out)
            assert isinstance(reply, m.State)
            assert reply.promised == after.promised == Ballot(number, ATTEMPT)
            answered += 1
            longest_s *= 0.8
        else:
            unanswered += 1
            longest_s *= 1.15
        promised = after.promised.round
    assert answered, "every hook was killed before it answered"
    assert unanswered, "no hook was killed in time"


@pytest.mark.slow
def test_a_hook_paused_at_any_time_overwrites_nothing_when_it_continues(bootstrapped: HookNode) -> None:
    rng = random.Random(20261)
    started = time.monotonic()
    bootstrapped.ask(prepare(1))
    usual_s = time.monotonic() - started
    overtaken = 0
    for number in range(10, 200, 20):
        with bootstrapped.start(codec.encode(prepare(number))) as slow:
            # The first is stopped at once, so that at least one has not reached the ledger.
            wait_s = 0.0 if number == 10 else rng.uniform(0.3 * usual_s, 1.1 * usual_s)
            try:
                slow.wait(wait_s)
            except subprocess.TimeoutExpired:
                slow.send_signal(signal.SIGSTOP)
            # If the paused hook has the ledger's lock, this one gives no answer.
            fast = bootstrapped.run(codec.encode(prepare(number + 10)))
            assert fast.code == (0 if fast.out else 1), bootstrapped.log_text()
            if slow.poll() is None:
                slow.send_signal(signal.SIGCONT)
            out, _ = slow.communicate(timeout=60)
        expected = Ballot(number + 10 if fast.out else number, ATTEMPT)
        assert bootstrapped.register().promised == expected
        for answer in filter(None, (out, fast.out)):
            reply = codec.decode_reply(answer)
            assert isinstance(reply, m.State)
            assert reply.promised <= expected
        if out and fast.out:
            last = codec.decode_reply(out)
            assert isinstance(last, m.State)
            overtaken += last.promised == expected
    assert overtaken, "no hook was stopped before it reached the ledger"


def test_a_failed_import_is_logged_and_not_answered(bootstrapped, tmp_path):
    """As in the middle of an upgrade."""
    (tmp_path / "msgpack.py").write_text("print('half installed'); raise ImportError('no msgpack')")
    assert bootstrapped.run(codec.encode(prepare(1)), PYTHONPATH=str(tmp_path)) == Result(1, b"", b"")
    assert "ERROR polity-hook: ImportError: no msgpack" in bootstrapped.log_text()


# The processes that the hook starts.


def test_a_run_file_that_is_removed_concurrently_is_not_an_error(tmp_path):
    (tmp_path / "gone.run").symlink_to("nothing")  # listed, but not found
    assert not hook_event._has_run_records(str(tmp_path))


def handle_event():
    return hook_event._handle_event(*load_for_voter(), NODE)


@pytest.fixture
def spawned(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """The modules that the hook runs in other processes, with their arguments and output files."""
    found: list[tuple[str, ...]] = []
    monkeypatch.setattr(hook_event, "_spawn", lambda command, log: found.append((*command[3:], log)))
    return found


@pytest.mark.parametrize("event", ["member-failed", "member-leave", "member-reap", "member-join"])
def test_a_member_event_starts_the_failover_process_if_there_are_roles(
    node: HookNode,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    spawned: list[tuple[str, ...]],
    event: str,
) -> None:
    config = tmp_path / "polity.toml"
    for name, value in node.env(SERF_EVENT=event, POLITY_CONFIG=str(config)).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO()))
    config.write_text("[voters]\n")
    assert (handle_event(), spawned) == (None, [])
    config.write_text("[roles.x]\n")
    assert handle_event() is None
    assert spawned == [
        ("polity_cli.roles.failover.hook_process", str(node.state_dir), "polity", event, os.devnull)
    ]
    assert node.state_dir.is_dir()
    assert not node.ledger_file.exists(), "a member event needs no voter"


@pytest.mark.parametrize(
    ("text", "role", "is_vacant", "is_started"),
    [
        ("[roles.x]\ncandidate = true", "x", True, True),
        ("[roles.x]\ncandidate = true", "x", False, False),
        ("[roles.x]\ncandidate = true", "y", True, False),
        ("[roles.x]\ncandidate = false", "x", True, False),
        ("[roles.x]\npriority = 1", "x", True, False),
        ("[roles.x]", "x", True, False),
        ("[voters]", "x", True, False),
    ],
    ids=["candidate", "held", "another role", "no candidate", "restriction", "empty", "no roles"],
)
def test_an_announced_vacancy_starts_the_failover_process_on_candidates(
    bootstrapped: HookNode,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    spawned: list[tuple[str, ...]],
    text: str,
    role: str,
    is_vacant: bool,
    is_started: bool,
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text(text)
    held = VACANT.filled_by("n7", b"claim---")
    tenure = held.emptied(b"another-") if is_vacant else held
    message = m.Announce(POLITY, 1, role, Ballot(9, ATTEMPT), tenure)
    monkeypatch.setattr(hook_event, "_read_stdin", lambda most: codec.encode(message))
    given = bootstrapped.env(SERF_EVENT="user", SERF_USER_EVENT="polity", POLITY_CONFIG=str(config))
    for name, value in given.items():
        monkeypatch.setenv(name, value)
    assert handle_event() is None
    assert bootstrapped.register(role).confirmed == tenure
    expected = [
        ("polity_cli.roles.failover.hook_process", str(bootstrapped.state_dir), "polity", "user", os.devnull)
    ][:is_started]
    assert spawned == expected
    with closing(bootstrapped.ledger()) as ledger:
        handle(
            ledger, m.Announce(POLITY, 1, role, Ballot(10, ATTEMPT), tenure._replace(term=tenure.term + 2))
        )
    assert handle_event() is None
    assert spawned == expected, "a newer term is known"


@pytest.mark.usefixtures("restored_logger")
def test_a_command_starts_a_check_of_the_voter_set_once_a_minute(
    bootstrapped: HookNode, monkeypatch: pytest.MonkeyPatch, spawned: list[tuple[str, ...]]
) -> None:
    def ask(query: m.Query, save_due: str | None = None, serial_entries: tuple[bytes, ...] = ()) -> int:
        spawned.clear()
        monkeypatch.delenv("POLITY_TEND", raising=False)
        for name, value in bootstrapped.env(POLITY_TEND=save_due).items():
            monkeypatch.setenv(name, value)
        monkeypatch.setattr(hook_event, "_read_stdin", lambda most: codec.encode(query, serial_entries))
        assert handle_event()
        programs = [" ".join(command[:3]) for command in spawned]
        rejoining = f"polity_cli.core.membership.hook_process {bootstrapped.state_dir} polity"
        assert programs in ([], [rejoining, "polity_cli voters tend"])
        return len(programs) // 2

    about_role = m.Read(ATTEMPT, POLITY, 1, "leader")
    assert ask(about_role, save_due="0") == 0
    # The process that is started sends such messages itself.
    assert ask(m.Fetch(ATTEMPT, b"", 0), serial_entries=(bytes(len(NO_CHECK)), NO_CHECK)) == 0
    assert [ask(about_role), ask(about_role)] == [1, 0]
    file = bootstrapped.state_dir / "polity@n1.reconciled"
    os.utime(file, (0, 0))
    lock = locks.acquire(str(file))
    assert lock is not None
    assert ask(about_role) == 0, "another process goes on checking"
    os.close(lock)
    assert ask(about_role) == 1
    file.unlink()
    assert ask(m.Fetch(ATTEMPT, b"", 0)) == 1
    file.unlink()
    file.mkdir()
    os.utime(file, (0, 0))
    assert ask(about_role) == 0, "it answers, and starts nothing that it could not limit"
    assert "cannot check the voter list" in bootstrapped.log_text()


def test_a_query_does_not_read_the_configuration_file(
    node: HookNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("nonsense")
    result = node.run(codec.encode(m.Read(ATTEMPT, b"", 0, "")), POLITY_CONFIG=str(config))
    assert result.out, node.log_text()
