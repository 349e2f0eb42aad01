"""How an answer is printed."""

from polity_cli.cli.common.answer import Answer, report


def test_a_message_on_stderr_keeps_its_line_breaks_and_escapes_control_characters(capsys):
    assert report(Answer({}, note="first\nsecond\x1b"), as_json=False) == 0
    assert capsys.readouterr().err == "first\nsecond\\x1b\n"
