"""A user's comment is never parsed as one of polity's causes."""

import click
import pytest

from polity_cli.cli.group import cli
from polity_cli.core.consensus import endings
from polity_cli.core.consensus.endings import Cause, ending_of
from polity_cli.core.consensus.history import ELECTED_BY_AGENT
from polity_cli.core.consensus.tenure import MAX_REASON_BYTES
from polity_cli.core.operations.user_reasons import split_requester, user_reason, with_requester
from polity_cli.roles.run import reasons
from polity_cli.roles.run.slots.slot_user import noted, split_note
from polity_cli.roles.run.spec import CommandSpec, RunSpec, Slot
from polity_cli.testing import FakeCluster

COMMENT = "unhealthy: bad input data"
CAUSES = [
    *(
        text
        for name, text in (vars(reasons) | vars(endings)).items()
        if name.isupper() and isinstance(text, str)
    ),
    reasons.ended_with(0),
    reasons.timed_out(60),
    reasons.stopped(15, 143),
    reasons.lease_over("n1"),
    f"{endings.HOLDER_GONE} for 5 s",
]


def test_a_user_reason_is_never_parsed_as_a_built_in_cause():
    assert {ending_of(text).cause for text in CAUSES} == set(Cause)
    spec = RunSpec("backup", CommandSpec(("true",)), slot=Slot("1"))
    for cause in [*CAUSES, "the lease of the office"]:
        for text in (cause, f"\n {cause}", f"{cause} {'ä' * 30}", f"{cause} {'x' * 200}"):
            stored = user_reason(text)
            assert ending_of(stored).cause is ending_of(noted(spec, stored)).cause is Cause.OTHER, text
            assert len(stored.encode()) <= MAX_REASON_BYTES
            assert user_reason(stored) == stored


@pytest.mark.parametrize(
    "text", [reasons.RUN_STARTS, reasons.FORMER_RUN_STARTS, reasons.CLOSED, ELECTED_BY_AGENT]
)
def test_a_built_in_reason_without_a_cause_is_quoted_too(text):
    assert user_reason(text) == f'"{text}"'


def test_a_user_reason_is_never_parsed_as_a_job_identifier():
    assert split_note(user_reason("test [command 5f1c]"))[1] is None


def test_a_user_reason_cannot_name_a_requester():
    stored = user_reason("test [by node n9]")
    assert split_requester(stored) == (stored, None)
    assert split_requester(with_requester(stored, "n1")) == (stored, "n1")


@pytest.mark.parametrize("node", ["n1", "a] b", "ä" * 64])
def test_the_requester_is_recorded_even_beside_a_long_reason(node):
    stored = with_requester("x" * MAX_REASON_BYTES, node)
    reason, requester = split_requester(stored)
    assert len(stored.encode()) <= MAX_REASON_BYTES
    assert (reason[:20], reason[-3:], requester[:30]) == ("x" * 20, "...", node[:30])


@pytest.mark.parametrize("text", ["", "rolling-reboot", "db1 is unhealthy: no disk", "stopped by Ann"])
def test_other_text_is_stored_unchanged(text):
    assert user_reason(text) == text


def parsed_reason(name, *words):
    command = cli.get_command(click.Context(cli), name)
    return command.make_context(name, list(words)).params["reason"]


@pytest.mark.parametrize(
    "words",
    [
        *([name, "web"] for name in ("elect", "recall", "resign", "forget", "pause", "resume", "drain")),
        ["transfer", "web", "--to", "n2"],
        ["run", "web", "--", "true"],
    ],
    ids=" ".join,
)
def test_commands_quote_the_comment(words):
    assert parsed_reason(words[0], "--reason", COMMENT, *words[1:]) == f'"{COMMENT}"'


def test_the_watchdog_still_records_its_cause():
    assert parsed_reason("resign", "web", "--reason", endings.KILLED, "--released") == endings.KILLED


def test_the_library_quotes_the_comment():
    cluster = FakeCluster()
    with cluster.connect("n1") as polity, cluster.connect("n2"):
        polity.run_election("web", reason=COMMENT).result()
        polity.run_transfer("web", "n2", reason=COMMENT).result()
        polity.run_recall_election("web", reason=COMMENT).result()
        polity.pause("web", reason=COMMENT)
        polity.resume("web", reason=COMMENT)
        with polity.hold("web", reason=COMMENT):
            assert [entry.reason for entry in polity.query_log("web")] == [f'"{COMMENT}"'] * 6
