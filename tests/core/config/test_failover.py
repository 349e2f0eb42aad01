"""The tables [roles.NAME] of the configuration file."""

from pathlib import Path

import pytest

from polity_cli.core.config import settings
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.errors import BadConfiguration


def load_text(tmp_path: Path, text: str) -> settings.Settings:
    path = tmp_path / "polity.toml"
    path.write_text(text)
    return settings.load(config=str(path), environ={})


def test_each_table_is_the_policy_of_a_role(tmp_path: Path) -> None:
    assert load_text(tmp_path, "").roles == ()
    text = """
[roles.backup]
[roles.primary]
takeover_delay = "1m 30s"
priority = 2
only_if = ["/bin/is-fit", "now"]
only_if_timeout = 1.5
[roles."web front"]
candidate = false
recall = true
[roles.none]
candidate = false
[roles.shell]
recall = false
only_if = "test -e /fit"
"""
    found = load_text(tmp_path, text)
    assert found.roles == (
        FailoverPolicy("backup", False, False, 60.0, 0, (), 5.0),
        FailoverPolicy("primary", True, True, 90, 2, ("/bin/is-fit", "now"), 1.5),
        FailoverPolicy("web front", False, True),
        FailoverPolicy("none", False, False),
        FailoverPolicy("shell", True, False, only_if=("/bin/sh", "-c", "test -e /fit")),
    )
    assert found.failover_of("primary") == found.roles[1]
    assert found.failover_of("other") is None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("roles = 3", "roles must be a table"),
        ('[roles]\nbackup = "x"', "roles.backup must be a table"),
        ("[[roles]]", "roles must be a table"),
        ('[roles." backup"]', r"\[roles. backup\] is invalid: the role name begins or ends with whitespace"),
        ('[roles.""]', "the role name is empty"),
        ("[roles.x]\ntakeover = 3", "unknown setting 'roles.x.takeover'"),
        ('[roles.x]\ncandidate = "yes"', "roles.x.candidate must be true or false, not 'yes'"),
        ("[roles.x]\nrecall = 1", "roles.x.recall must be true or false"),
        ("[roles.x]\ntakeover_delay = -1", "takeover_delay must be a number of seconds"),
        ("[roles.x]\ntakeover_delay = nan", "takeover_delay must be a number of seconds"),
        ("[roles.x]\ntakeover_delay = inf", "takeover_delay must be a number of seconds"),
        ("[roles.x]\ntakeover_delay = true", "takeover_delay must be a number of seconds"),
        ('[roles.x]\ntakeover_delay = "soon"', "takeover_delay must be a number of seconds"),
        ("[roles.x]\npriority = 101", "priority must be a whole number from 0 to 100"),
        ("[roles.x]\npriority = 1.0", "priority must be a whole number"),
        ("[roles.x]\nonly_if = []", "only_if must be a command"),
        ('[roles.x]\nonly_if = [""]', "only_if must be a command"),
        ('[roles.x]\nonly_if = ["a", 1]', "only_if must be a command"),
        ('[roles.x]\nonly_if = " "', "only_if must be a command"),
        ('[roles.x]\nonly_if = ["a\\u0000"]', "only_if must be a command"),
        ("[roles.x]\nonly_if = true", "only_if must be a command"),
        ("[roles.x]\nonly_if_timeout = 0", "only_if_timeout must be a number of seconds above 0"),
    ],
)
def test_invalid_role_tables_are_rejected(tmp_path: Path, text: str, expected: str) -> None:
    with pytest.raises(BadConfiguration, match=expected) as caught:
        load_text(tmp_path, text)
    assert str(tmp_path) in str(caught.value)
    assert caught.value.hint


def test_a_setting_without_the_name_of_its_role_is_explained(tmp_path: Path) -> None:
    with pytest.raises(BadConfiguration, match=r"line 2, roles\.priority must be a table") as caught:
        load_text(tmp_path, "[roles]\npriority = 1")
    assert "[roles.NAME], with the role's name" in caught.value.hint
