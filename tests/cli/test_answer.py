"""How an answer is printed."""

from polity_cli.cli.common.answer import Answer, report


def test_a_note_keeps_its_lines_and_each_is_escaped(capsys):
    assert report(Answer({}, note="first\nsecond\x1b"), as_json=False) == 0
    assert capsys.readouterr().err == "first\nsecond\\x1b\n"
