"""Compares the transcripts of scripted schedules with those on record.

After a change of the rules, `pytest --regenerate-scenarios` writes the files in `transcripts/` anew. Read the
difference: each changed line needs an explanation.
"""

from pathlib import Path

import pytest

from tests.proofs.simulation.scenarios import SCENARIOS

FOLDER = Path(__file__).parent / "transcripts"


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_messages_match_the_recorded_transcript(name, request):
    script, doc = SCENARIOS[name].run(), SCENARIOS[name].steps.__doc__
    voters = len(script.voter_lists[0].numbers)
    text = "\n".join([f"# {voters} voters. {doc}", "", *script.transcript, ""])
    path = FOLDER / f"{name}.txt"
    if request.config.getoption("--regenerate-scenarios"):
        path.write_text(text)
    assert path.exists(), "no transcript yet: run pytest --regenerate-scenarios and read what it writes"
    assert text == path.read_text()


def test_no_transcript_is_left_over():
    assert {path.stem for path in FOLDER.iterdir()} == set(SCENARIOS)
