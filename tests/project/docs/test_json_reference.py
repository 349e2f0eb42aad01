"""docs/reference/json.md, and the table of JSON keys that answers are checked against."""

from pathlib import Path

import pytest

from tests.project.docs import json_reference
from tests.project.docs.cli_reference import commands
from tests.support.shapes import mismatches

ROOT = Path(__file__).parents[3]


def test_json_reference_is_up_to_date() -> None:
    written = (ROOT / "docs/reference/json.md").read_text(encoding="utf-8")
    assert written == json_reference.document(), (
        "run `python -m tests.project.docs.json_reference > docs/reference/json.md`"
    )


def test_every_command_with_json_is_in_the_table() -> None:
    with_json = {
        words.removeprefix("polity ")
        for words, command in commands()
        if any(param.name == "as_json" for param in command.params)
    }
    documented = set(json_reference.COMMANDS) - {"leave --cancel"}
    assert with_json | {"run"} == documented, "`polity run` writes its JSON to a file"


@pytest.mark.parametrize(
    ("answer", "complaint"),
    [
        ([], "no object with a command"),
        ({"command": "fly"}, "no shape for the command 'fly'"),
        ({"command": "roles", "roles": {}, "seconds": 1}, "roles is no list: {}"),
        ({"command": "roles", "roles": []}, "seconds is missing"),
        ({"command": "roles", "roles": [], "seconds": True}, "seconds is no number: True"),
        ({"command": "roles", "roles": [], "drained": [], "seconds": 1, "x": 1}, "x is not in the table"),
        ({"command": "doctor", "outcome": "ill", "findings": []}, "outcome is no fit|unfit: 'ill'"),
        ({"command": "elect", "outcome": "error", "error": "x", "hint": ""}, "exit_code is missing"),
    ],
)
def test_an_answer_that_does_not_match_the_table_is_refused(answer: object, complaint: str) -> None:
    assert complaint in mismatches(answer)
