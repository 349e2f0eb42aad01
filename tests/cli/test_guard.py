"""`polity guard`: its options, and what it prints."""

import subprocess

import pytest

from polity_cli.roles.guard import state_file
from polity_cli.roles.guard.state_file import GuardState
from tests.support.guards import POLITY, Place, environment, json_of


@pytest.mark.slow
def test_a_refusal_can_have_another_exit_code(place: Place) -> None:
    place.run(9)
    assert place.run(7, "sh", "-c", "exit 3", options=("--conflict-exit-code", "77")).returncode == 77
    assert place.run(9, "sh", "-c", "exit 3", options=("--conflict-exit-code", "77")).returncode == 3
    answer = json_of(place.run(7, options=("--json", "--conflict-exit-code", "77")))
    assert (answer["outcome"], answer["exit_code"]) == ("refused", 77)


@pytest.mark.slow
def test_term_and_role_come_from_the_environment_unless_given(place: Place) -> None:
    assert place.run(None, POLITY_TERM="7", POLITY_ROLE="backup").returncode == 0
    assert state_file.read(str(place.state)) == GuardState(7, "backup")
    assert place.run(9, POLITY_TERM="7", POLITY_ROLE="backup").returncode == 0
    assert place.run(None, POLITY_TERM="7").returncode == 3


def test_options_after_the_command_belong_to_it(place: Place) -> None:
    assert place.run(7, "echo", "--term", "--json", "-h").stdout == "--term --json -h\n"
    bare = subprocess.run(
        [*POLITY, "--state", str(place.state), "--term", "7", "echo", "--wait"],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert bare.stdout == "--wait\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        ((), "specify --term, or set POLITY_TERM"),
        (("--term", "0"), "not in the range"),
        (("--term", "-1"), "not in the range"),
        (("--term", "seven"), "not a valid"),
        (("--term", "7", "--wait", "-1"), "number of seconds"),
        (("--term", "7", "--wait", "nan"), "number of seconds"),
        (("--term", "7", "--conflict-exit-code", "0"), "not in the range"),
        (("--term", "7", "--conflict-exit-code", "256"), "not in the range"),
        (("--term", "7", "--role", " backup"), "whitespace"),
        (("--term", "7", "--role", ""), "empty"),
        (("--term", "7", "--json", "--", "true"), "CMD writes to stdout"),
        (("--show", "--term", "7"), "--show and --term cannot be used together"),
        (("--show", "--", "true"), "--show and CMD cannot be used together"),
    ],
)
def test_invalid_options_are_refused(place: Place, words: tuple[str, ...], complaint: str) -> None:
    done = place.run(None, options=words)
    assert done.returncode == 2
    assert complaint in done.stderr
    assert list(place.folder.iterdir()) == []


def test_a_usage_error_is_json_only_with_the_guards_own_json_option(place: Place) -> None:
    assert place.run(0, "tool", "--json").stdout == ""
    assert json_of(place.run(0, options=("--json",)))["outcome"] == "error"


@pytest.mark.slow
def test_show_prints_the_state_and_changes_nothing(place: Place) -> None:
    empty = place.run(None, options=("--show",))
    assert (empty.returncode, empty.stdout) == (0, f"{place.state}: no term seen yet\n")
    assert list(place.folder.iterdir()) == []
    assert json_of(place.run(None, options=("--show", "--json")))["term"] is None
    place.run(7, options=("--role", "backup"))
    shown = place.run(None, options=("--show",), POLITY_TERM="9", POLITY_ROLE="other")
    assert shown.stdout == f"{place.state}: backup, term 7 is the highest seen\n"
    place.sleeper(7)
    answer = json_of(place.run(None, options=("--show", "--json")))
    assert (answer["outcome"], answer["term"], answer["role"], answer["running"]) == (
        "shown",
        7,
        "backup",
        7,
    )
    assert (
        f"; a command of term 7 (process {place.process()}) is running"
        in place.run(None, options=("--show",)).stdout
    )


@pytest.mark.slow
def test_a_check_without_a_command_reports_its_result(place: Place) -> None:
    first = place.run(7, options=("--role", "backup"))
    assert first.stdout == "backup, term 7 is recorded; no term before\n"
    assert place.run(9).stdout == "backup, term 9 is recorded; term 7 before\n"
    assert place.run(9).stdout == "backup, term 9 is the highest seen\n"
    outcomes = [json_of(place.run(term, options=("--json",)))["outcome"] for term in (9, 11, 9)]
    assert outcomes == ["known", "recorded", "refused"]


def test_a_double_dash_in_the_guarded_command_is_passed_on(place: Place) -> None:
    """Also without the `--` of polity before it."""
    words = [*place.words(7), "printf", "%s ", "a", "--", "--term", "b"]
    assert subprocess.check_output(words, env=environment(), text=True) == "a -- --term b "
