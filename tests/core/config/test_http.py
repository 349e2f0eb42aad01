"""The table [http] of the configuration file."""

import pytest

from polity_cli.core.config import settings
from polity_cli.core.config.http import HttpSettings
from polity_cli.errors import BadConfiguration


def load_text(tmp_path, text):
    path = tmp_path / "polity.toml"
    path.write_text(text)
    return settings.load(config=str(path), environ={}).http


def test_http_is_off_by_default(tmp_path):
    assert load_text(tmp_path, 'namespace = "polity"') is None


@pytest.mark.parametrize(
    ("listen", "expected"),
    [
        ("10.0.0.1:8008", HttpSettings("10.0.0.1", 8008)),
        ("0.0.0.0", HttpSettings("0.0.0.0", 7380)),
        ("[::]:8008", HttpSettings("::", 8008)),
    ],
)
def test_valid_tables_are_accepted(tmp_path, listen, expected):
    assert load_text(tmp_path, f'[http]\nlisten = "{listen}"\n') == expected


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("", "line 1, http.listen must be an address with a port, not ''"),
        ("port = 80", "line 2, there is an unknown setting 'http.port'"),
        ('listen = ":8008"', "line 2, http.listen must be an address with a port, not ':8008'"),
        ("listen = 8008", "line 2, http.listen must be an address with a port, not 8008"),
    ],
)
def test_an_invalid_table_is_rejected_with_a_suggested_fix(tmp_path, line, problem):
    with pytest.raises(BadConfiguration) as refusal:
        load_text(tmp_path, f"[http]\n{line}\n")
    assert problem in str(refusal.value)
    assert 'listen = "127.0.0.1:7380"' in refusal.value.hint


def test_hosts_are_a_list_of_names(tmp_path):
    table = '[http]\nlisten = "0.0.0.0"\nhosts = '
    assert load_text(tmp_path, table + '["a.example", "*.b.example", "*"]').hosts == (
        "a.example",
        "*.b.example",
        "*",
    )
    for wrong in ('"a.example"', "[1]", '["http://a.example"]', '["a.example:80"]', '["a.*"]'):
        with pytest.raises(BadConfiguration, match=r"line 3, http\.hosts must be a list of host names"):
            load_text(tmp_path, table + wrong)
