"""The table [direct] of the configuration file."""

import pytest

from polity_cli.core.config import settings
from polity_cli.core.config.direct import DirectSettings
from polity_cli.errors import BadConfiguration


def load_text(tmp_path, text):
    path = tmp_path / "polity.toml"
    path.write_text(text)
    return settings.load(config=str(path), environ={}).direct


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", DirectSettings(True, "", 7374)),
        ("enabled = false", DirectSettings(False)),
        ('listen = ":7400"', DirectSettings(True, "", 7400)),
        ('listen = "10.0.0.1:7400"', DirectSettings(True, "10.0.0.1", 7400)),
        ("listen = 7400", DirectSettings(True, "", 7400)),
        ('listen = "10.0.0.1"', DirectSettings(True, "10.0.0.1", 7374)),
        ('listen = "[fd00::1]:7400"', DirectSettings(True, "fd00::1", 7400)),
    ],
)
def test_valid_tables_are_accepted(tmp_path, line, expected):
    assert load_text(tmp_path, f"[direct]\n{line}\n") == expected


@pytest.mark.parametrize(
    ("line", "problem", "advice"),
    [
        ("port = 7400", "unknown setting 'direct.port'", 'listen = ":7374"'),
        ('enabled = "no"', "must be true or false, not 'no'", "enabled = false"),
        ('listen = "10.0.0.1:"', "an address with a port, not '10.0.0.1:'", '"10.0.0.1:7374"'),
        ('listen = ":0"', "an address with a port, not ':0'", '":7374"'),
        ("listen = false", "an address with a port, not False", '":7374"'),
        ('listen = ""', "an address with a port, not ''", '":7374"'),
    ],
)
def test_an_invalid_table_is_rejected_with_a_suggested_fix(tmp_path, line, problem, advice):
    with pytest.raises(BadConfiguration) as refusal:
        load_text(tmp_path, f"[direct]\n{line}\n")
    assert problem in str(refusal.value)
    assert advice in refusal.value.hint
