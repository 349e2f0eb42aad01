"""What --verbose shows of messages and answers."""

import re

import pytest

from polity_cli.cli.common.progress import ProgressLine
from polity_cli.core.client.broadcast import Replied, Sent, Waiting
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.port import Node
from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import run

EARLIER, NOW = b"earlier!", b"attempt!"
STOOD = VACANT.filled_by("n1", b"claim000")


def stand(attempt: bytes) -> m.Stand:
    return m.Stand(attempt, b"polity00", 1, "backup", ZERO, VACANT, STOOD, Ballot(1, attempt))


def voted(attempt: bytes) -> m.State:
    return m.State(attempt, b"voter001", b"polity00", 1, Ballot(1, attempt), ZERO.fast, STOOD, ZERO, VACANT)


@pytest.fixture
def progress() -> ProgressLine:
    shown = ProgressLine(verbose=True, started=0.0)
    shown.members = lambda: (Node("n2", "alive", True), Node("n4", "failed", True))
    shown(Sent(stand(EARLIER), False))
    shown(Sent(stand(NOW), False))
    return shown


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        (Replied("n2", voted(NOW), True), "<-- n2: YES; promised "),
        (Replied("n2", voted(NOW), False), "(ignored: voter 766f746572303031"),
        (Replied("n2", voted(EARLIER), False), "(ignored: late, for an earlier attempt)"),
        (Replied("n2", voted(b"another!"), False), "(ignored: not a reply to this command)"),
        (Replied("n2\x1b[2J", voted(NOW), True), "<-- n2\\x1b[2J: "),
    ],
)
def test_an_answer_is_shown_with_its_vote_and_why_it_does_not_count(
    progress: ProgressLine, capsys: pytest.CaptureFixture[str], event: Replied, expected: str
) -> None:
    capsys.readouterr()
    progress(event)
    line = capsys.readouterr().err
    assert expected in line
    assert line.count("\n") == 1


def test_a_wait_lists_the_missing_nodes_with_their_serf_status(
    progress: ProgressLine, capsys: pytest.CaptureFixture[str]
) -> None:
    capsys.readouterr()
    progress(Waiting("stand", 1, 3, ("n2", "n4", "n5")))
    expected = "waiting: 1 of 3 votes; no answer yet from n2, n4 (failed), n5 (gone)"
    assert expected in capsys.readouterr().err


@pytest.mark.parametrize(("count", "expected"), [(1, "1 answer could"), (2, "2 answers could")])
def test_unreadable_answers_are_counted(
    progress: ProgressLine, capsys: pytest.CaptureFixture[str], count: int, expected: str
) -> None:
    progress.end(count)
    assert expected in capsys.readouterr().err


def test_rolled_back_voters_are_reported_with_the_fix(
    progress: ProgressLine, capsys: pytest.CaptureFixture[str]
) -> None:
    progress.end(0, ("n2", "n3"))
    printed = capsys.readouterr().err
    assert "n2, n3: their ledgers were rolled back" in printed
    assert "`polity voters add n2 n3`" in printed


def test_without_verbose_and_a_terminal_only_problems_are_shown(
    capsys: pytest.CaptureFixture[str],
) -> None:
    progress = ProgressLine(verbose=False, started=0.0)
    progress(Sent(stand(NOW), False))
    progress(Waiting("stand", 1, 3, ("n2",)))
    progress.note("nothing new")
    progress.end(0)
    assert capsys.readouterr().err == ""
    progress.end(1)
    assert "could not be read" in capsys.readouterr().err


def test_verbose_shows_each_vote_on_stderr(nodes: DevCluster) -> None:
    out, err = run(nodes["n1"], "elect", "shown", "--verbose", code=0)
    assert out == "n1 holds shown (term 1)\n"
    assert re.search(r"^ +\d+\.\d ms  --> stand\(shown, ", err, re.MULTILINE)
    assert len(re.findall(r" ms  <-- n\d: YES; promised ", err)) >= 2
    assert "could not be read" not in err
