"""`polity succeed` without an agent."""

from pathlib import Path

from tests.support.commands import polity


def test_only_configured_roles_need_an_agent(tmp_path: Path) -> None:
    none = polity("succeed")
    assert (none.returncode, none.stdout) == (0, "")
    assert "nothing to do" in none.stderr
    config = tmp_path / "polity.toml"
    config.write_text("[roles.primary]\ncandidate = true\n")
    assert polity("succeed", "--config", str(config)).returncode == 7
