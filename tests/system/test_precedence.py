"""A command loses the protection from the OOM killer only if polity's units have given it."""

import pytest

from polity_cli.system import precedence


@pytest.mark.parametrize(
    ("variable", "before", "after"), [("1", "-900", "0"), ("1", "500", "500"), ("", "-900", "-900")]
)
def test_a_command_drops_only_the_oom_protection_that_polity_set(
    monkeypatch, tmp_path, variable, before, after
):
    score = tmp_path / "oom_score_adj"  # containers cannot lower the real one
    score.write_text(f"{before}\n")
    monkeypatch.setattr(precedence, "_OOM_SCORE", str(score))
    monkeypatch.setenv(precedence.VARIABLE, variable)
    precedence.give_up()
    assert score.read_text().splitlines()[0] == after
