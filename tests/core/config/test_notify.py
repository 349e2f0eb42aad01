"""The table [notify]."""

import re
from pathlib import Path

import pytest

from polity_cli.core.config.notify import NotifySettings
from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration

URL = "https://example.org/SECRET"


def loaded(folder, text):
    (folder / "polity.toml").write_text(f"[notify]\n{text}\n")
    return load(config=str(folder / "polity.toml"), environ={})


def test_a_url_is_the_only_required_setting_and_is_hidden_in_the_repr(tmp_path):
    settings = loaded(tmp_path, f'url = "{URL}"')
    assert settings.notify == NotifySettings(url=URL)
    assert "SECRET" not in repr(settings)


def test_a_user_who_cannot_read_the_file_of_the_url_can_load_the_settings(tmp_path):
    settings = loaded(tmp_path, 'url_file = "absent"\nwarn_after_s = "1h"')
    assert settings.notify == NotifySettings(url_file=str(tmp_path / "absent"), warn_after_s=3600)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("", "has no destination"),
        (f'webhook = "{URL}"', "unknown setting 'notify.webhook'"),
        (f'url = ["{URL}"]', "must be a string"),
        (f'url = "{URL} "', "line 2, notify.url is not a valid URL"),
        ('url = "file:///SECRET"', "not a valid URL"),
        ('url = "https://host:SECRET"', "not a valid URL"),
        (f'url_file = "{URL}"', "path of a file"),
        (f'url = "{URL}"\nexec = "true"', "both url and exec"),
        (f'exec = "true"\nheartbeat_url = "{URL}"\nheartbeat_url_file = "a"', "both heartbeat_url and"),
        (f'url = "{URL}"\nformat = "ntfy"', "not a known format"),
        (f'url = "{URL}"\ntimeout_s = 0', "above 0"),
        (f"url = {URL}", "not valid TOML"),
    ],
)
def test_an_error_names_the_cause_but_not_the_url(tmp_path, text, complaint):
    with pytest.raises(BadConfiguration, match=complaint) as caught:
        loaded(tmp_path, text)
    assert caught.value.hint
    assert "SECRET" not in f"{caught.value} {caught.value.hint}"


def test_the_sample_has_every_key():
    sample = (Path(__file__).parents[3] / "docs/samples/polity.toml").read_text().partition("[notify]")[2]
    assert set(re.findall(r"(\w+) = ", sample)) == set(NotifySettings._fields)
