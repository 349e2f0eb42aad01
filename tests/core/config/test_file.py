"""Reading configuration and token files with common mistakes."""

import os

import pytest

from polity_cli.core.config import settings
from polity_cli.core.config.file import locate, read_text
from polity_cli.errors import BadConfiguration


def test_a_serf_configuration_file_is_rejected_as_a_token_file(tmp_path):
    (tmp_path / "node.json").write_text('{\n  "rpc_auth": "secret"\n}\n')
    with pytest.raises(BadConfiguration, match="several lines") as caught:
        settings.load(rpc_auth_file=str(tmp_path / "node.json"), config=os.devnull, environ={})
    assert "rpc_auth" in caught.value.hint


@pytest.mark.parametrize(
    ("line", "message", "hint"),
    [
        ("namespace = “team”", "line 2", "straight"),
        ("[direct]\nenabled = yes", "line 3", "true or false"),
        ("[direct]\nenabled = False # off", "line 3", "true or false"),
        ("namespace = team", "line 2", "in quotes"),
        ("[voters]\nleave_grace_s = 5m", "line 3", '"5m"'),
        ("namespace =\u00a0'team'", "line 2", "no-break space"),
        ("namespace = 'my team'", "line 2", "letters"),
        ("state_dir = 3", "line 2", 'state_dir = "..."'),
        ("name = 'team'", "line 2", "namespace"),
        ("[watch]\nexec = 'true'\nevery = 3", "line 4", "every_s"),
        ("[direct]\nlisten = 'all:'", "line 3", "listen ="),
        ("[roles]\npriority = 3", "line 3", "[roles.NAME]"),
        ("[roles.my job]\npriority = 3", "line 2", '[roles."my job"]'),
        ("[roles.café]\npriority = 3", "line 2", "in quotes"),
        ("[roles.a.b]\npriority = 3", "line 2", '[roles."a.b"]'),
        ("[roles.a]\ntakeover_delay = '5 x'", "line 3", "write takeover_delay = 60"),
        ("```toml\nnamespace = 'team'", "line 2", "remove the lines with ```"),
        ("[roles.web]\nonly_if = 'true", "at the end of line 3", ""),
        ("namespace: 'team'", "line 2", "an equals sign"),
        ("namespace = 'team';", "line 2", "semicolon"),
        ("namespace = 'a'\nnamespace = 'b'", "line 3", "twice"),
        ("; namespace = 'a'", "line 2", "a comment with #"),
        ("namespace = `team`", "line 2", "straight"),
        ("[voters]\nleave_grace_s = 1,5", "line 3", "a decimal point"),
        ('state_dir = "C:\\polity"', "line 2", "a path with /"),
        ("namespace = 'team", "line 2", "a quote is missing"),
        ("[Roles.web]", "line 2", "[roles.NAME]"),
        ("[http]\nlisten = '8080'", "line 3", "127.0.0.1:"),
    ],
)
def test_a_mistake_is_reported_with_its_line_and_a_suggested_fix(tmp_path, line, message, hint):
    path = tmp_path / "polity.toml"
    path.write_text(f"# settings\n{line}\n")
    with pytest.raises(BadConfiguration) as caught:
        settings.load(config=str(path), environ={})
    assert message in str(caught.value)
    assert hint in caught.value.hint


def test_a_pipe_is_read_like_a_file_but_only_once():
    """As in `--config <(make-configuration)`."""

    def load(text):
        reader, writer = os.pipe()
        os.write(writer, text.encode())
        os.close(writer)
        with open(reader):
            yield settings.load(config=f"/dev/fd/{reader}", environ={}).namespace
            yield settings.load(config=f"/dev/fd/{reader}", environ={}).namespace

    found = load("namespace = 'team'")
    assert next(found) == "team"
    with pytest.raises(BadConfiguration, match="read before"):
        next(found)
    with pytest.raises(BadConfiguration, match="namespace must be a string"):
        next(load("namespace = 3"))


def test_two_tables_for_the_same_role_are_rejected(tmp_path):
    path = tmp_path / "polity.toml"
    path.write_text('[roles."caf\u00e9"]\npriority = 1\n[roles."cafe\u0301"]\npriority = 1')
    with pytest.raises(BadConfiguration, match=r"two \[roles\..+\] tables"):
        settings.load(config=str(path), environ={})


def test_a_table_matches_its_role_in_any_form_of_the_name(tmp_path):
    forms = ("caf\u00e9", "cafe\u0301")
    for written, typed in (forms, forms[::-1]):
        path = tmp_path / "polity.toml"
        path.write_text(f'[roles."{written}"]\ncandidate = true')
        assert settings.load(config=str(path), environ={}).failover_of(typed) is not None
        assert settings.is_candidate(typed, {"POLITY_CONFIG": str(path)})


def test_a_setting_is_located_in_its_own_table(tmp_path):
    path = tmp_path / "polity.toml"
    path.write_text("a = 1\n[one]\na = 2\n[roles.'x y'] # table\na = 3\n")
    assert [locate(str(path), key)[-6:] for key in ("a", "one.a", "roles.x y", "roles.x y.a")] == [
        f"line {number}" for number in (1, 3, 4, 5)
    ]
    assert locate(str(path), "b") == str(path)
    assert read_text(str(path)).endswith("a = 3\n")
